package cli

import (
	"fmt"
	"io"

	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// readInput reads a file of at most limit bytes, or stdin for "-".
func readInput(name string, stdin io.Reader, limit uint64) ([]byte, error) {
	if name == "-" {
		return format.ReadAll(inputName(name), stdin, limit)
	}
	return format.ReadFile(name, limit)
}

// readText is readInput for a small text file.
func readText(name string, stdin io.Reader) (string, error) {
	content, err := readInput(name, stdin, format.SmallFileMax)
	if err != nil {
		return "", err
	}
	text, err := format.DecodeText(content)
	if err != nil {
		return "", fmt.Errorf("%s %w", inputName(name), err)
	}
	return text, nil
}

// inputName returns how messages refer to a file.
func inputName(name string) string {
	if name == "-" {
		return "standard input"
	}
	return name
}
