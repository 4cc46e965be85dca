// Command openapi makes the OpenAPI file of the HTTP API from the output of protoc-gen-connect-openapi, which describes any
// Connect server. It copies stdin to stdout, with what only the console knows: which calls it serves, its headers and its errors.
// scripts/gen.sh runs it.
package main

import (
	_ "embed"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/ashlar-storage/ashlar/storage/trust"
)

type object = map[string]any

// base is the document without its calls and their messages.
//
//go:embed base.json
var base []byte

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "openapi:", err)
		os.Exit(1)
	}
}

func run() error {
	var generated struct {
		Paths      map[string]map[string]object
		Components struct{ Schemas map[string]object }
	}
	if err := json.NewDecoder(os.Stdin).Decode(&generated); err != nil {
		return err
	}
	var document object
	if err := json.Unmarshal(base, &document); err != nil {
		return err
	}

	paths := object{}
	for path, item := range generated.Paths {
		right := trust.Method(path, nil)
		if call := item["post"]; call != nil && right != nil && right.Least != trust.NoRank {
			describe(call, right.Least)
			paths[path] = object{"post": call}
		}
	}
	document["paths"] = paths

	schemas := document["components"].(object)["schemas"].(object)
	var visit func(any)
	visit = func(v any) {
		switch v := v.(type) {
		case []any:
			for _, element := range v {
				visit(element)
			}
		case object:
			simplify(v)
			ref, _ := v["$ref"].(string)
			if name, ok := strings.CutPrefix(ref, "#/components/schemas/"); ok && schemas[name] == nil {
				schemas[name] = generated.Components.Schemas[name]
				visit(schemas[name])
			}
			visit(slices.Collect(maps.Values(v)))
		}
	}
	visit(paths)

	out := json.NewEncoder(os.Stdout)
	out.SetEscapeHTML(false)
	out.SetIndent("", " ")
	return out.Encode(document)
}

// describe gives a call its role, and the console's headers and errors in place of Connect's.
func describe(call object, least trust.Rank) {
	text, _ := call["description"].(string)
	call["description"] = fmt.Sprintf("%s\n\nMinimum role: %v.", text, least)
	call["parameters"] = []any{object{"$ref": "#/components/parameters/Request"}, object{"$ref": "#/components/parameters/Timeout"}}
	call["responses"].(object)["default"] = object{"$ref": "#/components/responses/Failure"}
}

// simplify changes what generators of clients handle badly in a schema. A 64-bit integer, which may be a number or a string,
// becomes the string that responses have. The title of a field would become the name of a type.
func simplify(schema object) {
	if types, ok := schema["type"].([]any); ok && slices.Contains(types, any("integer")) && slices.Contains(types, any("string")) {
		schema["type"] = "string"
	}
	if _, ok := schema["title"].(string); ok {
		delete(schema, "title")
	}
}
