package adminapi

import (
	"encoding/json"
	"fmt"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
)

// TestOpenAPIHasTheServedCalls: the file describes each call that the console serves, and no other.
func TestOpenAPIHasTheServedCalls(t *testing.T) {
	var document struct{ Paths map[string]any }
	if err := json.Unmarshal([]byte(openAPI), &document); err != nil {
		t.Fatal(err)
	}
	for _, name := range Services {
		d, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(name))
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range listOf(d.(protoreflect.ServiceDescriptor).Methods()) {
			route := fmt.Sprintf("/%s/%s", name, m.Name())
			if _, err := methodOf(route); (err == nil) != (document.Paths[route] != nil) {
				t.Errorf("%s: served is %v, but the file disagrees: run make gen", route, err == nil)
			}
			delete(document.Paths, route)
		}
	}
	for route := range document.Paths {
		t.Errorf("%s is not served", route)
	}
}
