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

// DecodeLine returns the one line of a file, without its end. It accepts the byte-order mark and the UTF-16 of Notepad and
// PowerShell.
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

// DecodeText returns the content of a file in UTF-8 or UTF-16, without a byte-order mark.
func DecodeText(b []byte) (string, error) {
	var order binary.ByteOrder
	switch {
	case bytes.HasPrefix(b, bomUTF16LE):
		b, order = b[2:], binary.LittleEndian
	case bytes.HasPrefix(b, bomUTF16BE):
		b, order = b[2:], binary.BigEndian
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

// strayChars are characters that are a mistake at the ends of a text, each with its name.
var strayChars = map[rune]string{
	' ': "a blank", '\t': "a tab", '\n': "a line end", '\r': "a line end",
	'"': "a quotation mark", '\'': "a quotation mark", '`': "a quotation mark",
	'“': "a quotation mark", '”': "a quotation mark", '„': "a quotation mark", '‘': "a quotation mark", '’': "a quotation mark",
	'«': "a quotation mark", '»': "a quotation mark",
	'\u00A0': "a no-break space", '\uFEFF': "a byte-order mark", '\u200B': "a zero-width space",
}

// CheckText refuses a text with characters that are a mistake: those in strayChars at its ends, and other invisible ones
// anywhere. The error names the character.
func CheckText(text string) error {
	if !utf8.ValidString(text) {
		return errors.New("is no UTF-8 text")
	}
	for _, r := range text {
		if r != ' ' && r != '\t' && (unicode.IsControl(r) || unicode.Is(unicode.Cf, r)) && strayChars[r] == "" {
			return fmt.Errorf("has an invisible character (%U): write it anew", r)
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
			name = fmt.Sprintf("a blank (%U)", end.r)
		}
		if name != "" && text != "" {
			return fmt.Errorf("%s with %s: leave it out", end.verb, name)
		}
	}
	return nil
}
