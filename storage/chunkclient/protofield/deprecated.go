// Package protofield forwards to the package of the same name in storage.
//
// Deprecated: Import github.com/ashlar-storage/ashlar/storage/protofield, which has the same names.
package protofield

import (
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/ashlar-storage/ashlar/storage/protofield"
)

// ErrField means that a field's number or type is invalid.
//
// Deprecated: Use [protofield.ErrField].
var ErrField = protofield.ErrField

// Field is one field of an encoded message.
//
// Deprecated: Use [protofield.Field].
type Field = protofield.Field

// AppendFixed32s appends a field with packed values.
//
// Deprecated: Use [protofield.AppendFixed32s].
func AppendFixed32s(b []byte, num protowire.Number, values []uint32) []byte {
	return protofield.AppendFixed32s(b, num, values)
}

// AppendPrefix appends the tag and length of a field with n bytes.
//
// Deprecated: Use [protofield.AppendPrefix].
func AppendPrefix(b []byte, num protowire.Number, n int) []byte {
	return protofield.AppendPrefix(b, num, n)
}

// AppendVarint appends a varint field, unless v is 0.
//
// Deprecated: Use [protofield.AppendVarint].
func AppendVarint(b []byte, num protowire.Number, v uint64) []byte {
	return protofield.AppendVarint(b, num, v)
}

// SizeBytes returns the size of a field with n bytes.
//
// Deprecated: Use [protofield.SizeBytes].
func SizeBytes(n int) int { return protofield.SizeBytes(n) }

// SizeVarint returns the number of bytes that AppendVarint appends.
//
// Deprecated: Use [protofield.SizeVarint].
func SizeVarint(v uint64) int { return protofield.SizeVarint(v) }
