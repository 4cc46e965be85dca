package adminapi

import (
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/reference"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// apiPage is the data of api.md. All comments are Markdown.
type apiPage struct {
	Services []apiService
	Others   []apiCall // the calls of the services that are not served over HTTP
	Types    []apiType
	Statuses map[string]int // by error code

	t        *testing.T
	comments map[string]map[protoreflect.FullName]string // by file
	shared   map[protoreflect.FullName]protoreflect.Descriptor
	// literals has the Markdown for the words in comments that name an error code or a field.
	literals map[string]string
}

type apiService struct {
	Name, Comment string
	Calls         []apiCall
}

type apiCall struct {
	Name, Route, Role, Comment string
	Request, Response          apiType
}

// apiType is a message or an enumeration. A shared one has its own section, and the others appear with their call.
type apiType struct {
	Name, Comment string
	Shared, Enum  bool
	Fields        []apiField
}

type apiField struct{ Name, Type, Comment string }

func TestReferenceAPI(t *testing.T) {
	p := &apiPage{
		t: t, Statuses: map[string]int{}, literals: map[string]string{},
		comments: map[string]map[protoreflect.FullName]string{}, shared: map[protoreflect.FullName]protoreflect.Descriptor{},
	}
	for _, e := range httpErrors {
		p.Statuses[e.name] = e.status
		p.literals[strings.ToUpper(e.name)] = "`" + e.name + "`"
	}
	protoregistry.GlobalTypes.RangeMessages(func(m protoreflect.MessageType) bool {
		for _, f := range listOf(m.Descriptor().Fields()) {
			if name := string(f.Name()); strings.HasPrefix(string(f.FullName()), "ashlar.") && strings.Contains(name, "_") {
				p.literals[name] = "`" + f.JSONName() + "`"
			}
		}
		return true
	})
	for _, name := range Services {
		d, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(name))
		if err != nil {
			t.Fatal(err)
		}
		p.addService(d.(protoreflect.ServiceDescriptor))
	}
	for _, d := range slices.Collect(maps.Values(p.shared)) {
		p.Types = append(p.Types, p.describe(d))
	}
	slices.SortFunc(p.Types, func(a, b apiType) int { return strings.Compare(strings.ToLower(a.Name), strings.ToLower(b.Name)) })
	var routes []string
	for _, s := range p.Services {
		for _, c := range s.Calls {
			routes = append(routes, "POST "+c.Route)
		}
	}
	reference.Released(t, "api-routes", routes)
	reference.Page(t, "api.md", p)
}

type descriptorList[T any] interface {
	Len() int
	Get(int) T
}

func listOf[T any](list descriptorList[T]) []T {
	all := make([]T, list.Len())
	for i := range all {
		all[i] = list.Get(i)
	}
	return all
}

func (p *apiPage) addService(d protoreflect.ServiceDescriptor) {
	s := apiService{Name: string(d.Name()), Comment: p.markdown(p.comment(d))}
	for _, m := range listOf(d.Methods()) {
		c := apiCall{Name: string(m.Name()), Route: fmt.Sprintf("/%s/%s", d.FullName(), m.Name()), Comment: p.markdown(p.comment(m))}
		c.Role = minimumRole(c.Route, m.Input())
		c.Comment = strings.Replace(c.Comment, "\nErrors:", "\n**Errors:**", 1)
		for _, f := range listOf(m.Input().Fields()) {
			c.Comment = regexp.MustCompile(`\b`+f.JSONName()+`( is (not )?set| it )`).ReplaceAllString(c.Comment, "`"+f.JSONName()+"`$1")
		}
		if c.Comment == "" {
			p.t.Errorf("%s has no comment in %s: add one, then run make reference", m.FullName(), d.ParentFile().Path())
		}
		if _, err := methodOf(c.Route); err != nil {
			c.Route = fmt.Sprintf("%s.%s", d.Name(), m.Name())
			c.Comment = strings.ReplaceAll(c.Comment, "\n\n", " ")
			p.Others = append(p.Others, c)
			continue
		}
		c.Request, c.Response = p.body(m, m.Input()), p.body(m, m.Output())
		s.Calls = append(s.Calls, c)
	}
	p.Services = append(p.Services, s)
}

func minimumRole(route string, request protoreflect.MessageDescriptor) string {
	right := trust.Method(route, nil)
	switch {
	case right == nil:
		return "nobody"
	case right.BySecret:
		return "anyone with the secret"
	case right.Least == trust.NoRank:
		return "machines"
	case request.Fields().ByName("start") != nil:
		return fmt.Sprintf("%v (%v with `start`)", right.Least, trust.Method(route, &chunkv1.ScrubRequest{Start: true}).Least)
	}
	return right.Least.String()
}

// body describes a request or a response. One that is not named after its call is shared.
func (p *apiPage) body(m protoreflect.MethodDescriptor, d protoreflect.MessageDescriptor) apiType {
	if d.Name() == m.Name()+"Request" || d.Name() == m.Name()+"Reply" {
		return p.describe(d)
	}
	p.share(d)
	return apiType{Name: string(d.Name()), Shared: true}
}

// share gives a type, and the types of its fields, a section, and returns the link to it.
func (p *apiPage) share(d protoreflect.Descriptor) string {
	if p.shared[d.FullName()] == nil {
		p.shared[d.FullName()] = d
		p.describe(d)
	}
	return fmt.Sprintf("[%s](%s)", d.Name(), reference.Anchor(string(d.Name())))
}

func (p *apiPage) describe(d protoreflect.Descriptor) apiType {
	t := apiType{Name: string(d.Name()), Comment: p.markdown(p.comment(d))}
	if enum, ok := d.(protoreflect.EnumDescriptor); ok {
		t.Enum = true
		for _, v := range listOf(enum.Values()) {
			t.Fields = append(t.Fields, apiField{Name: string(v.Name()), Comment: p.markdown(strings.TrimPrefix(p.comment(v), string(v.Name())+": "))})
		}
		return t
	}
	group := -1 // the index of a field whose comment also describes the fields directly below it
	for i, f := range listOf(d.(protoreflect.MessageDescriptor).Fields()) {
		name := f.JSONName()
		t.Fields = append(t.Fields, apiField{Name: name, Type: p.typeOf(f), Comment: p.markdown(p.comment(f))})
		mention := regexp.MustCompile("^(.*?)`?\\b" + name + "\\b`?")
		switch own := &t.Fields[i].Comment; {
		case *own != "":
			group = i
			if commentWord.FindString(*own) == name {
				*own = mention.ReplaceAllString(*own, "$1`"+name+"`")
			}
		case group >= 0 && mention.MatchString(t.Fields[group].Comment):
			t.Fields[group].Comment = mention.ReplaceAllString(t.Fields[group].Comment, "$1`"+name+"`")
			*own = "See `" + t.Fields[group].Name + "`."
		default:
			group = -1
		}
	}
	return t
}

func (p *apiPage) typeOf(f protoreflect.FieldDescriptor) string {
	name := f.Kind().String()
	switch {
	case f.IsMap():
		return fmt.Sprintf("map from %s to %s", p.typeOf(f.MapKey()), p.typeOf(f.MapValue()))
	case f.Message() != nil:
		name = p.share(f.Message())
	case f.Enum() != nil:
		name = p.share(f.Enum())
	}
	switch {
	case f.IsList():
		return "list of " + name
	case f.HasOptionalKeyword():
		return "optional " + name
	}
	return name
}

var commentWord = regexp.MustCompile(`\w+`)

// markdown converts a comment. Error codes and fields get the names that they have in JSON.
func (p *apiPage) markdown(comment string) string {
	comment = reference.Text(comment)
	return commentWord.ReplaceAllStringFunc(comment, func(word string) string {
		if literal, ok := p.literals[word]; ok {
			return literal
		}
		return word
	})
}

// comment returns the comment of a declaration in its .proto file. The generated descriptors have no comments.
func (p *apiPage) comment(d protoreflect.Descriptor) string {
	file := d.ParentFile()
	if p.comments[file.Path()] == nil {
		source, err := os.ReadFile(reference.Path(p.t, file.Path()))
		if err != nil {
			p.t.Fatal(err)
		}
		p.comments[file.Path()] = protoComments(file.Package(), string(source))
	}
	name := d.FullName()
	if _, ok := d.(protoreflect.EnumValueDescriptor); ok { // its full name leaves out the enumeration
		name = d.Parent().FullName().Append(d.Name())
	}
	comment, ok := p.comments[file.Path()][name]
	if !ok {
		p.t.Errorf("cannot find %s in %s: run make gen, then make reference", name, file.Path())
	}
	return comment
}

var (
	protoStatement = regexp.MustCompile(`[^{};]*[{};]`)
	protoName      = regexp.MustCompile(`^\s*(?:service|rpc|message|enum) (\w+)|(\w+) = \d+`)
)

// protoComments returns the comment above or behind each declaration of a .proto file. Each paragraph is on one line. A
// statement must not span lines.
func protoComments(scope protoreflect.FullName, source string) map[protoreflect.FullName]string {
	comments := map[protoreflect.FullName]string{}
	scopes := []protoreflect.FullName{scope}
	pending := ""
	for line := range strings.Lines(source) {
		code, comment, found := strings.Cut(line, "//")
		comment = strings.TrimSpace(comment)
		if found && comment == "" {
			comment = "\n\n"
		}
		pending += " " + comment
		if found && strings.TrimSpace(code) == "" {
			continue
		}
		for _, statement := range protoStatement.FindAllString(code, -1) {
			name := scopes[len(scopes)-1] // a oneof is not a scope of names
			if m := protoName.FindStringSubmatch(statement); m != nil {
				name = name.Append(protoreflect.Name(m[1] + m[2]))
				comments[name] = strings.TrimSpace(strings.ReplaceAll(pending, " \n\n ", "\n\n"))
				pending = ""
			}
			switch statement[len(statement)-1] {
			case '{':
				scopes = append(scopes, name)
			case '}':
				scopes = scopes[:len(scopes)-1]
			}
		}
		pending = ""
	}
	return comments
}

func TestProtoComments(t *testing.T) {
	have := protoComments("p", `// Detached.

service S {
  // Call does
  // it.
  //
  // Errors: none; really.
  rpc Call(A) returns (A);
}
// A is short.
message A { string a = 1; }
message B {
  oneof do { A b = 1; }
  enum E { E_ZERO = 0; }
  uint32 c = 2; // behind
}
`)
	want := map[protoreflect.FullName]string{
		"p.S": "", "p.S.Call": "Call does it.\n\nErrors: none; really.", "p.A": "A is short.", "p.A.a": "",
		"p.B": "", "p.B.b": "", "p.B.E": "", "p.B.E.E_ZERO": "", "p.B.c": "behind",
	}
	if !maps.Equal(have, want) {
		t.Errorf("got %q", have)
	}
}
