package site

import "encoding/json"

// schema is a JSON Schema.
type schema map[string]any

// Schema returns the JSON Schema of a site file. It has the version that most editors support.
func Schema() ([]byte, error) {
	s := root.objectSchema()
	s["$schema"] = "http://json-schema.org/draft-07/schema#"
	s["title"] = "ashlar site file"
	s["definitions"] = schema{"secret": schema{
		"type": "object", "minProperties": 1, "maxProperties": 1, "additionalProperties": false,
		"properties": schema{
			"file": schema{"type": "string", "description": "A file with the secret, relative to the site file."},
			"env":  schema{"type": "string", "description": "An environment variable with the secret."},
		},
	}}
	text, err := json.MarshalIndent(s, "", "  ")
	return append(text, '\n'), err
}

func (k *kind) objectSchema() schema {
	properties := schema{}
	s := schema{"type": []string{"object", "null"}, "additionalProperties": false, "properties": properties}
	var required []string
	for _, f := range k.fields {
		doc := f.doc
		if f.initial != "" {
			doc += " The default is " + f.initial + "."
		}
		properties[f.key] = schema{"description": doc, "allOf": []schema{f.form.schema}}
		if f.required {
			required = append(required, f.key)
		}
	}
	if required != nil {
		s["type"], s["required"] = "object", required
	}
	for _, c := range k.children {
		section := c.objectSchema()
		if c.name != nil {
			section = schema{"type": []string{"object", "null"}, "additionalProperties": section}
		}
		section["description"] = c.doc
		properties[c.section] = section
	}
	if k.short != "" {
		return schema{"anyOf": []schema{s, k.field(k.short).form.schema}}
	}
	return s
}
