package format

import (
	"errors"
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	textunicode "golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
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

// ToUTF8 removes a file's byte-order mark, and converts the file if that mark says UTF-16. Other bytes stay as they are.
func ToUTF8(file []byte) []byte {
	text, _, _ := transform.Bytes(textunicode.BOMOverride(transform.Nop), file) // invalid UTF-16 becomes U+FFFD
	return text
}

// DecodeText is like ToUTF8, but refuses a file that is not text. The error is meant to follow the file's name.
func DecodeText(file []byte) (string, error) {
	text := string(ToUTF8(file))
	number := 0
	for line := range strings.Lines(text) {
		number++
		cutOff := strings.HasSuffix(line, "\uFFFD") // in the middle of a character of UTF-16
		if cutOff || !utf8.ValidString(line) || strings.Contains(line, "\x00") {
			return "", fmt.Errorf("is neither UTF-8 nor UTF-16 with a byte-order mark, in line %d: save it as UTF-8", number)
		}
	}
	return text, nil
}

// CheckText rejects text with characters that were probably included by mistake: a space or a quotation mark at either
// end, and an invisible character anywhere.
func CheckText(text string) error {
	if !utf8.ValidString(text) {
		return errors.New("is not valid UTF-8")
	}
	for _, r := range text {
		if unicode.In(r, unicode.Cc, unicode.Cf) && !isSpace(r) {
			return fmt.Errorf("has an invisible character (%U): retype it", r)
		}
	}

	switch {
	case strings.TrimFunc(text, isSpace) != text:
		return errors.New("begins or ends with a space, which may be invisible: remove it")
	case strings.Trim(text, "\"'`“”„‘’«»") != text:
		return errors.New("begins or ends with a quotation mark: remove it")
	}
	return nil
}

// isSpace includes the spaces without a width, which the initiator name of a real host may contain.
func isSpace(r rune) bool { return unicode.IsSpace(r) || r == '\u200B' || r == '\uFEFF' }
