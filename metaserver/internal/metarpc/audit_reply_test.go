package metarpc

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// suspectName matches the names of fields that may hold a secret. It is wider than isSecret.
var suspectName = regexp.MustCompile(`secret|token|ticket|password|invitation|credential|(^|_)key$`)

// suspectFields returns the path to each text or bytes field of a message whose name suggests a secret.
func suspectFields(m protoreflect.MessageDescriptor, above []protoreflect.FieldDescriptor) (paths [][]protoreflect.FieldDescriptor) {
	for n := range m.Fields().Len() {
		f := m.Fields().Get(n)
		path := append(slices.Clone(above), f)
		text := f.Kind() == protoreflect.StringKind || f.Kind() == protoreflect.BytesKind
		switch {
		case slices.Contains(above, f), m.IsMapEntry() && f.Name() == "key":
		case f.FullName() == "ashlar.meta.v1.ReservedPath.key": // it gives no access, and every host can read it with READ KEYS
		case f.Message() != nil:
			paths = append(paths, suspectFields(f.Message(), path)...)
		case text && suspectName.MatchString(string(f.Name())):
			paths = append(paths, path)
		}
	}
	return paths
}

// withField returns a message in which only the field at a path is set.
func withField(path []protoreflect.FieldDescriptor) protoreflect.Message {
	f := path[0]
	value := protoreflect.ValueOfString("x")
	if len(path) > 1 {
		value = protoreflect.ValueOfMessage(withField(path[1:]))
	} else if f.Kind() == protoreflect.BytesKind {
		value = protoreflect.ValueOfBytes([]byte("x"))
	}
	m := dynamicpb.NewMessage(f.ContainingMessage())
	if f.IsList() {
		m.Mutable(f).List().Append(value)
	} else {
		m.Set(f, value)
	}
	return m
}

// TestRepliesWithSecretsAreAudited finds each field of a reply that may hold a secret. Its call must have an audit entry,
// which auditSecrets stores if the field is set, or there must be a reason why not.
func TestRepliesWithSecretsAreAudited(t *testing.T) {
	const omitted = "clusterview omits the secrets of an access list"
	exempt := map[string]string{
		"ListTargets.targets.initiators":       omitted,
		"ShowTarget.initiators":                omitted,
		"ListUsers.restored.passwords_removed": "these are names of users",
		"OpenTransfer.ticket":                  "the call stores the hourly entry of its export or import, and a ticket is revoked with its token",
		"Renew.seal_key":                       "only Join sets it",
		"Follow.seal_keys":                     "only metaservers get them, and the daemon's log names their machines",
		"WatchExports":                         "only gateways may call it",
		"ReportFills":                          "only workers may call it",
		"ClaimWork":                            "only workers may call it",
	}
	used, audited := map[string]bool{}, map[string]bool{}
	for _, service := range []string{metav1.Admin_ServiceDesc.ServiceName, metav1.Trust_ServiceDesc.ServiceName, metav1.Node_ServiceDesc.ServiceName} {
		d, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(service))
		if err != nil {
			t.Fatal(err)
		}
		methods := d.(protoreflect.ServiceDescriptor).Methods()
		for n := range methods.Len() {
			m := methods.Get(n)
			right := trust.Method("/"+service+"/"+string(m.Name()), nil)
			for _, path := range suspectFields(m.Output(), nil) {
				name := string(m.Name())
				for _, f := range path {
					if exempt[name] == "" {
						name += "." + string(f.Name())
					}
				}
				switch {
				case exempt[name] != "":
					used[name] = true
				case !hasEntry(right) || m.IsStreamingServer() || !hasSecret(withField(path)):
					t.Errorf("%s may be sent without an audit entry", name)
				default:
					audited[strings.Split(name, ".")[0]] = true
				}
			}
			if hasSecret(dynamicpb.NewMessage(m.Output())) {
				t.Errorf("an empty reply of %s counts as secret", m.Name())
			}
		}
	}
	for name := range exempt {
		if !used[name] {
			t.Errorf("%s is exempt, but does not exist", name)
		}
	}
	for _, call := range []string{"BindVolume", "CreateUser", "InviteMachine", "Join", "SignIn"} {
		if !audited[call] {
			t.Errorf("the secret of %s was not found", call)
		}
	}
}
