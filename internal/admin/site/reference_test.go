package site

import (
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/reference"
)

func TestReferenceSchema(t *testing.T) {
	text, err := Schema()
	if err != nil {
		t.Fatal(err)
	}
	reference.File(t, "packaging/site.schema.json", string(text))
}
