package format

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

// DecodeLine returns the content of a single-line file, without the line ending. It accepts the byte-order marks and
// UTF-16 that Notepad and PowerShell write.
func DecodeLine(file []byte) (string, error) {
	text, err := DecodeText(file)
	if err != nil {
		return "", err
	}
	text = strings.TrimRight(text, "\r\n")
	if text == "" {
		return "", errors.New("is empty")
	}
	if strings.ContainsAny(text, "\r\n") {
		return "", errors.New("has more than one line")
	}
	return text, CheckText(text)
}

var (
	bomUTF8     = []byte{0xEF, 0xBB, 0xBF}
	bomUTF16LE  = []byte{0xFF, 0xFE}
	bomUTF16BE  = []byte{0xFE, 0xFF}
	errEncoding = errors.New("is neither UTF-8 nor UTF-16: save it as UTF-8")
)

// DecodeText decodes a UTF-8 or UTF-16 file and strips any byte-order mark.
func DecodeText(b []byte) (string, error) {
	var order binary.ByteOrder
	switch {
	case bytes.HasPrefix(b, bomUTF16LE):
		b = b[2:]
		order = binary.LittleEndian
	case bytes.HasPrefix(b, bomUTF16BE):
		b = b[2:]
		order = binary.BigEndian
	case len(b) >= 2 && b[0] != 0 && b[1] == 0:
		order = binary.LittleEndian
	case len(b) >= 2 && b[0] == 0 && b[1] != 0:
		order = binary.BigEndian
	}
	if order == nil {
		b = bytes.TrimPrefix(b, bomUTF8)
		if !utf8.Valid(b) {
			return "", errEncoding
		}
		return string(b), nil
	}
	if len(b)%2 != 0 {
		return "", errEncoding
	}
	units := make([]uint16, len(b)/2)
	for i := range units {
		units[i] = order.Uint16(b[2*i:])
	}
	return string(utf16.Decode(units)), nil
}

// strayChars maps the characters that must not begin or end a value to their names.
var strayChars = map[rune]string{
	' ': "a space", '\t': "a tab", '\n': "a line break", '\r': "a line break",
	'"': "a quotation mark", '\'': "a quotation mark", '`': "a quotation mark",
	'“': "a quotation mark", '”': "a quotation mark", '„': "a quotation mark", '‘': "a quotation mark", '’': "a quotation mark",
	'«': "a quotation mark", '»': "a quotation mark",
	'\u00A0': "a no-break space", '\uFEFF': "a byte-order mark", '\u200B': "a zero-width space",
}

// CheckText rejects text with characters that were probably included by mistake: whitespace or strayChars at either
// end, and other invisible characters anywhere. The error names the character.
func CheckText(text string) error {
	if !utf8.ValidString(text) {
		return errors.New("is not valid UTF-8")
	}
	for _, r := range text {
		invisible := unicode.IsControl(r) || unicode.Is(unicode.Cf, r)
		if invisible && r != ' ' && r != '\t' && strayChars[r] == "" {
			return fmt.Errorf("has an invisible character (%U): retype it", r)
		}
	}
	first, _ := utf8.DecodeRuneInString(text)
	last, _ := utf8.DecodeLastRuneInString(text)
	for _, end := range []struct {
		r    rune
		verb string
	}{{first, "begins"}, {last, "ends"}} {
		name := strayChars[end.r]
		if name == "" && unicode.IsSpace(end.r) {
			name = fmt.Sprintf("a space (%U)", end.r)
		}
		if name != "" && text != "" {
			return fmt.Errorf("%s with %s: remove it", end.verb, name)
		}
	}
	return nil
}
