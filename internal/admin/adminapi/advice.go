package adminapi

import (
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
)

// adviceBody is metav1.Advice in the body of an HTTP error.
type adviceBody struct {
	Field string `json:"field"`
	Text  string `json:"text"`
}

// adviceOf returns the advice in the error of a call.
func adviceOf(err error) (out []adviceBody) {
	for _, detail := range status.Convert(err).Details() {
		if a, ok := detail.(*metav1.Advice); ok {
			out = append(out, adviceBody{a.GetField(), a.GetText()})
		}
	}
	return out
}

// withAdvice returns the error of a status with advice.
func withAdvice(st *status.Status, advice []adviceBody) error {
	for _, a := range advice {
		detailed, err := st.WithDetails(&metav1.Advice{Field: a.Field, Text: a.Text})
		if err == nil { // otherwise the message alone has to do
			st = detailed
		}
	}
	return st.Err()
}

// Advice returns the part of an error's message that advises to set a field, or "".
func Advice(err error, field action.Field) string {
	for _, a := range adviceOf(err) {
		if a.Field == string(field) {
			return a.Text
		}
	}
	return ""
}
