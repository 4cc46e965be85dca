package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/storage/awaited"
)

// chapFileHelp describes the file of --chap-file.
const chapFileHelp = `The file of --chap-file has the lines user=... and secret=..., and for mutual
CHAP also mutual-user=... and mutual-secret=..., which authenticate the SAN. A
host's iscsid.conf or node record of open-iscsi works too.`

// readCHAPFile returns the credentials in a file, or in stdin for "-". It returns nil if name is empty.
func (inv *invocation) readCHAPFile(ctx context.Context, name string) (*metav1.SanLogin, error) {
	switch name {
	case "":
		return nil, nil //nolint:nilnil // no credentials
	case "-":
		defer awaited.On(ctx, awaited.Named("credentials on stdin (--chap-file -)"))()
	}
	text, err := readText(name, inv.command.InOrStdin())
	if err != nil {
		return nil, fmt.Errorf("--chap-file: %w", err)
	}
	login, err := parseCHAPFile(text)
	if err != nil {
		return nil, fmt.Errorf("--chap-file: %s %w", inputName(name), err)
	}
	return login, nil
}

// parseCHAPFile parses the text of a CHAP file. Its errors follow the file's name, and quote nothing from it.
func parseCHAPFile(text string) (*metav1.SanLogin, error) {
	const openISCSI = "node.session.auth."
	l := &metav1.SanLogin{}
	fields := map[string]*string{
		"user": &l.User, "username": &l.User, "secret": &l.Secret, "password": &l.Secret,
		"mutual-user": &l.TargetUser, "username-in": &l.TargetUser, "mutual-secret": &l.TargetSecret, "password-in": &l.TargetSecret,
	}
	for i, line := range strings.Split(text, "\n") {
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		key, value, assigns := strings.Cut(line, "=")
		key, value = strings.ReplaceAll(strings.ToLower(strings.TrimSpace(key)), "_", "-"), strings.TrimSpace(value)
		if n := len(value); n >= 2 && value[0] == value[n-1] && (value[0] == '"' || value[0] == '\'') {
			value = value[1 : n-1]
		}
		switch field := fields[strings.TrimPrefix(key, openISCSI)]; {
		case assigns && field == nil && strings.Contains(key, "."): // another setting of open-iscsi
		case !assigns || field == nil:
			return nil, fmt.Errorf("must have user=, secret=, mutual-user= or mutual-secret= in line %d", i+1)
		case value == "<empty>": // from iscsiadm
		case value == "********":
			return nil, fmt.Errorf("has asterisks in place of the secret in line %d: run iscsiadm with --show", i+1)
		case format.CheckText(value) != nil:
			return nil, fmt.Errorf("has a stray quotation mark, space or invisible character in line %d: type the line again", i+1)
		case *field != "" && *field != value:
			return nil, fmt.Errorf("has a second value for a setting in line %d: keep only one", i+1)
		default:
			*field = value
		}
	}
	switch {
	case l.GetUser() == "" || l.GetSecret() == "":
		return nil, errors.New("needs the lines user=... and secret=..., each with a value")
	case (l.GetTargetUser() == "") != (l.GetTargetSecret() == ""):
		return nil, errors.New("needs both mutual-user and mutual-secret for mutual CHAP")
	}
	return l, nil
}
