package console

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/reference"
)

func TestReferencePages(t *testing.T) {
	mux := new(Console).routes().(*http.ServeMux)
	var lines []string
	for path := range allPages {
		for _, method := range []string{http.MethodGet, http.MethodPost} {
			_, pattern := mux.Handler(httptest.NewRequest(method, strings.TrimSuffix(path, "{$}"), nil))
			if pattern == method+" "+path {
				lines = append(lines, pattern)
			}
		}
	}
	reference.Released(t, "console-pages", lines)
}
