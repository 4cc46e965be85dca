package e2e

import "testing"

func TestCheckDeclared(t *testing.T) {
	Must(t, checkDeclared(".", []string{"TestCheckDeclared", "TestStallLog"}))
	if checkDeclared(".", []string{"TestStallLog", "TestStall"}) == nil {
		t.Error("a test that does not exist is accepted")
	}
}
