package publish

import (
	"crypto/hpke"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"strconv"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// The keys of a publish context. Kubernetes stores contexts, so later releases have to read them.
const (
	keyVolume    = "volume"
	keyBinding   = "binding"
	keyTarget    = "target"
	keyInitiator = "initiator"
	keyPortals   = "portals"
	keySealed    = "sealed"
)

// portalsMax limits the list of portals, in bytes, so that a context stays within the 4 KiB of the CSI specification.
const portalsMax = 1024

// ErrSealed means that the credentials were sealed for another key or volume, or that the context was changed.
var ErrSealed = errors.New("the credentials in the publish context were not sealed for this node's key and this volume")

// Binding is what a node needs to attach a volume.
type Binding struct {
	// Volume is the name that the volume had when it was published.
	Volume string
	// Number identifies the binding. A later binding of the same volume has another one.
	Number uint64
	// Target and Initiator are iSCSI names.
	Target, Initiator string
	// Portals are those of the gateways, the best first.
	Portals []Portal
	Credentials
}

// Portal is an address of a gateway, HOST:PORT.
type Portal struct{ Gateway, Address string }

// Credentials are the CHAP credentials of a binding. An empty user means no authentication in that direction.
type Credentials struct {
	User         string `json:"user,omitempty"`
	Secret       string `json:"secret,omitempty"`
	MutualUser   string `json:"mutual_user,omitempty"`
	MutualSecret string `json:"mutual_secret,omitempty"`
}

// Encode returns the publish context of a binding for one node and volume.
func Encode(nodeID, volumeID string, reply *metav1.BindVolumeReply) (map[string]string, error) {
	node, err := ParseNodeID(nodeID)
	if err != nil {
		return nil, err
	}
	if naa := hex.EncodeToString(reply.GetNaa()); naa != volumeID {
		return nil, fmt.Errorf("the binding is of volume %s, not of %s", naa, volumeID)
	}
	portals := joinPortals(reply.GetPortals())
	if portals == "" {
		return nil, errors.New("the cluster has no gateway with a portal: see \"ashlar status\"")
	}
	c := reply.GetCredentials()
	if c.GetChapUser() != "" && c.GetChapSecret() == "" {
		return nil, errors.New("the binding has a CHAP secret that the cluster does not disclose, because it did not generate it")
	}
	context := map[string]string{
		keyVolume:    reply.GetVolume(),
		keyBinding:   strconv.FormatUint(reply.GetBinding().GetNumber(), 10),
		keyTarget:    reply.GetBinding().GetTarget(),
		keyInitiator: reply.GetBinding().GetInitiator(),
		keyPortals:   portals,
	}
	plain, err := json.Marshal(Credentials{c.GetChapUser(), c.GetChapSecret(), c.GetMutualUser(), c.GetMutualSecret()})
	if err != nil {
		return nil, err
	}
	sealed, err := hpke.Seal(node.key, hpke.HKDFSHA256(), hpke.AES256GCM(), info(volumeID, context), plain)
	if err != nil {
		return nil, fmt.Errorf("seal the credentials: %w", err)
	}
	context[keySealed] = encoding.EncodeToString(sealed)
	return context, nil
}

// joinPortals lists as many of the best portals as fit, as GATEWAY=ADDRESS with commas in between.
func joinPortals(portals []*metav1.BindingPortal) string {
	var items []string
	size := 0
	for _, p := range portals {
		item := url.QueryEscape(p.GetGateway()) + "=" + p.GetAddress()
		size += len(item) + 1
		if size > portalsMax {
			break
		}
		items = append(items, item)
	}
	return strings.Join(items, ",")
}

func splitPortals(list string) (portals []Portal, err error) {
	for item := range strings.SplitSeq(list, ",") {
		escaped, address, ok := strings.Cut(item, "=")
		gateway, err := url.QueryUnescape(escaped)
		if !ok || err != nil {
			return nil, fmt.Errorf("the portal %q in the publish context is not GATEWAY=ADDRESS", item)
		}
		portals = append(portals, Portal{gateway, address})
	}
	return portals, nil
}

// Decode opens a publish context. With ErrSealed it still returns the readable fields, which are then not verified.
func Decode(key *Key, volumeID string, context map[string]string) (Binding, error) {
	for _, k := range []string{keyBinding, keyTarget, keyInitiator, keyPortals, keySealed} {
		if context[k] == "" {
			return Binding{}, fmt.Errorf("the publish context has no %q: it must be the result of ControllerPublishVolume", k)
		}
	}
	number, err := strconv.ParseUint(context[keyBinding], 10, 64)
	if err != nil {
		return Binding{}, fmt.Errorf("the binding in the publish context: %w", err)
	}
	sealed, err := encoding.DecodeString(context[keySealed])
	if err != nil {
		return Binding{}, fmt.Errorf("the credentials in the publish context: %w", err)
	}
	b := Binding{Volume: context[keyVolume], Number: number, Target: context[keyTarget], Initiator: context[keyInitiator]}
	if b.Portals, err = splitPortals(context[keyPortals]); err != nil {
		return Binding{}, err
	}
	plain, err := hpke.Open(key.private, hpke.HKDFSHA256(), hpke.AES256GCM(), info(volumeID, context), sealed)
	if err != nil {
		return b, ErrSealed
	}
	if json.Unmarshal(plain, &b.Credentials) != nil { // its error could quote a secret
		return Binding{}, errors.New("the credentials in the publish context have an unknown format")
	}
	return b, nil
}

// info ties the sealed credentials to the volume and to the readable fields, so that a node sends them nowhere else.
func info(volumeID string, context map[string]string) []byte {
	b := []byte("csi.ashlar.dev publish context 1")
	for _, v := range []string{volumeID, context[keyVolume], context[keyBinding], context[keyTarget], context[keyInitiator], context[keyPortals]} {
		b = fmt.Appendf(b, "\n%d:%s", len(v), v)
	}
	return b
}
