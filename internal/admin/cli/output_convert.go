package cli

import (
	"cmp"
	"fmt"
	"go/token"
	"reflect"
	"strings"
	"sync"

	"google.golang.org/protobuf/proto"
)

// converter returns the function that converts an API message, or a list of them, to its documented JSON form.
//
// Each exported field of a struct gets the message's field of the same name, whatever its letter case. A name may also have the
// additional suffix Bytes. The tag `from:"Name"` names another field, and `from:"-"` none. A missing message gives a nil pointer,
// and a missing list an empty one, so that JSON has [] and not null.
//
// A field without a source is a mistake, for which the first conversion panics. Assign the result to a package variable, so that
// TestEveryConverter finds that.
func converter[From, To any]() func(From) To {
	copyValue := sync.OnceValue(func() copier { return copierOf(reflect.TypeFor[To](), reflect.TypeFor[From]()) })
	lazyCopiers = append(lazyCopiers, copyValue)
	return func(from From) (to To) {
		copyValue()(reflect.ValueOf(&to).Elem(), reflect.ValueOf(from))
		return to
	}
}

// lazyCopiers has the copier of each converter. Building them all would slow down the start of every command.
var lazyCopiers []func() copier

// deriver is a struct that computes some of its fields. derive is called after the others are copied, with the same message.
type deriver interface{ derive(proto.Message) }

// copier sets a value, which is zero, from a part of a message.
type copier func(to, from reflect.Value)

func copierOf(to, from reflect.Type) copier {
	switch {
	case to.Kind() == reflect.Slice && from.Kind() == reflect.Slice:
		copyElement := copierOf(to.Elem(), from.Elem())
		return func(to, from reflect.Value) {
			to.Set(reflect.MakeSlice(to.Type(), from.Len(), from.Len()))
			for i := range from.Len() {
				copyElement(to.Index(i), from.Index(i))
			}
		}
	case to.Kind() == from.Kind() && from.ConvertibleTo(to):
		return func(to, from reflect.Value) { to.Set(from.Convert(to.Type())) }
	case to.Kind() == reflect.Pointer && from.Kind() == reflect.Pointer:
		copyMessage := copierOf(to.Elem(), from)
		return func(to, from reflect.Value) {
			if !from.IsNil() {
				to.Set(reflect.New(to.Type().Elem()))
				copyMessage(to.Elem(), from)
			}
		}
	case to.Kind() == reflect.Struct && from.Kind() == reflect.Pointer:
		return structCopier(to, from)
	}
	panic(fmt.Sprintf("cli: cannot convert %v to %v", from, to))
}

// structCopier returns the copier from a pointer to a message, which may be nil.
func structCopier(to, from reflect.Type) copier {
	var fields []copier
	for field := range to.Fields() {
		name := field.Tag.Get("from")
		if name == "-" || !field.IsExported() {
			continue
		}
		source, found := from.Elem().FieldByNameFunc(func(candidate string) bool {
			// The generated struct also has private fields, such as state.
			return token.IsExported(candidate) && strings.EqualFold(candidate, cmp.Or(name, field.Name))
		})
		if !found {
			source, found = from.Elem().FieldByName(strings.TrimSuffix(field.Name, "Bytes"))
		}
		if !found {
			panic(fmt.Sprintf("cli: %v has no field for %v.%s", from, to, field.Name))
		}
		copyField := copierOf(field.Type, source.Type)
		fields = append(fields, func(to, from reflect.Value) { copyField(to.FieldByIndex(field.Index), from.FieldByIndex(source.Index)) })
	}

	return func(to, from reflect.Value) {
		if from.IsNil() {
			from = reflect.New(from.Type().Elem())
		}
		for _, copyField := range fields {
			copyField(to, from.Elem())
		}
		if d, ok := reflect.TypeAssert[deriver](to.Addr()); ok {
			d.derive(from.Interface().(proto.Message))
		}
	}
}
