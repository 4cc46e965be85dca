// Package protofield reads and writes protobuf field by field, for messages that are encoded by hand. The standard
// decoder allocates several objects per command and copies its data twice.
//
//	message = field*    field = tag varint (number, type), then varint | 4 bytes | 8 bytes | length varint and bytes
//
// The encoding matches the generated code in api/, so either end may use that instead. Field.Next reads one field, and
// the Append functions write one.
package protofield
