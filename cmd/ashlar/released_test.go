package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/ashlar-storage/ashlar/internal/testsupport/reference"
)

// unstableCommand may change in any release, because its only caller requires the same version of this program.
const unstableCommand = "ashlar proxmox"

// commandTree returns c and all commands below it. Hidden ones are included, because most are earlier names.
func commandTree(c *cobra.Command) []*cobra.Command {
	all := []*cobra.Command{c}
	for _, sub := range c.Commands() {
		all = append(all, commandTree(sub)...)
	}
	return all
}

func TestReferenceCommandNames(t *testing.T) {
	root := newRoot()
	root.InitDefaultCompletionCmd()
	root.InitDefaultVersionFlag()
	var commands, flags []string
	for _, c := range commandTree(root) {
		path := c.CommandPath()
		if path == unstableCommand {
			continue
		}
		commands = append(commands, path)
		for _, alias := range c.Aliases {
			commands = append(commands, path+" (alias "+alias+")")
		}
		addFlag := func(f *pflag.Flag) {
			line := path + " --" + f.Name
			if f.NoOptDefVal == "" {
				line += " VALUE"
			}
			flags = append(flags, line)
			if f.Shorthand != "" {
				flags = append(flags, line+" (shorthand -"+f.Shorthand+")")
			}
		}
		c.LocalFlags().VisitAll(addFlag)
		c.InheritedFlags().VisitAll(addFlag)
	}
	reference.Released(t, "commands", commands)
	reference.Released(t, "flags", flags)
}

// TestReferenceProtobuf is in this package because it links all messages, also those of a gateway's handover.
func TestReferenceProtobuf(t *testing.T) {
	var lines []string
	protoregistry.GlobalFiles.RangeFiles(func(file protoreflect.FileDescriptor) bool {
		if strings.HasPrefix(string(file.Package()), "ashlar.") {
			lines = append(lines, protobufTypes(file.Messages(), file.Enums())...)
			lines = append(lines, protobufMethods(file.Services())...)
		}
		return true
	})
	reference.Released(t, "protobuf-definitions", lines)
}

func protobufTypes(messages protoreflect.MessageDescriptors, enums protoreflect.EnumDescriptors) (lines []string) {
	for i := range enums.Len() {
		values := enums.Get(i).Values()
		for j := range values.Len() {
			lines = append(lines, fmt.Sprintf("%s.%s = %d", enums.Get(i).FullName(), values.Get(j).Name(), values.Get(j).Number()))
		}
	}
	for i := range messages.Len() {
		m := messages.Get(i)
		for j := range m.Fields().Len() {
			f := m.Fields().Get(j)
			kind := f.Kind().String()
			if f.Message() != nil {
				kind = string(f.Message().FullName())
			} else if f.Enum() != nil {
				kind = string(f.Enum().FullName())
			}
			if f.Cardinality() == protoreflect.Repeated {
				kind = "repeated " + kind
			}
			lines = append(lines, fmt.Sprintf("%s = %d %s (JSON %s)", f.FullName(), f.Number(), kind, f.JSONName()))
		}
		lines = append(lines, protobufTypes(m.Messages(), m.Enums())...) // a map is a nested message too
	}
	return lines
}

func protobufMethods(services protoreflect.ServiceDescriptors) (lines []string) {
	stream := map[bool]string{true: "stream "}
	for i := range services.Len() {
		methods := services.Get(i).Methods()
		for j := range methods.Len() {
			m := methods.Get(j)
			lines = append(lines, fmt.Sprintf("%s(%s%s) returns (%s%s)",
				m.FullName(), stream[m.IsStreamingClient()], m.Input().FullName(), stream[m.IsStreamingServer()], m.Output().FullName()))
		}
	}
	return lines
}
