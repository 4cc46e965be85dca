package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/storage/awaited"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// confirmMax bounds the wait for all machines to apply a change.
const confirmMax = 5 * time.Second

// accessName returns open, mixed or closed.
func accessName(s *metav1.TrustState) string {
	return strings.ToLower(strings.TrimPrefix(s.GetAccess().String(), "ACCESS_"))
}

// explainAccess returns the name of an access mode with an explanation.
func explainAccess(access string) string {
	switch access {
	case "open":
		return "open to all callers (run ashlar cluster init to start closing it)"
	case "mixed":
		return "mixed, still open to all callers (ashlar cluster set access closed)"
	}
	return access
}

// settingsOut holds a cluster's settings in JSON.
type settingsOut struct {
	Access      string `json:"access"`
	EncryptData bool   `json:"encrypt_data"`
	// Authorities are the SHA-256 fingerprints of the trusted certificate authorities. The first one signs.
	Authorities     []string `json:"authorities"`
	Rotation        string   `json:"rotation"`
	Strangers       []string `json:"strangers"`
	Unconfirmed     []string `json:"unconfirmed"`
	HideMetricNames bool     `json:"hide_metric_names"`
}

func printSettings(inv *invocation, r *metav1.TrustReply, err error) error {
	if err != nil {
		return err
	}
	t := r.GetTrust()
	o := settingsOut{accessName(t), t.GetEncryptData(), []string{}, r.GetRotation(), orEmpty(r.GetStrangers()), orEmpty(r.GetUnconfirmed()), r.GetHideMetricNames()}
	for _, a := range t.GetAuthorities() {
		o.Authorities = append(o.Authorities, fmt.Sprintf("%x", trust.Sum(a)))
	}
	return inv.Print(o, func(w io.Writer) {
		writeField(w, "Access", explainAccess(o.Access))
		writeField(w, "Encrypt data", map[bool]string{true: "on", false: "off"}[o.EncryptData])
		writeField(w, "Metric names", map[bool]string{true: "hidden", false: "shown"}[o.HideMetricNames])
		writeField(w, "Authority", format.List(o.Authorities))
		if o.Rotation != "" {
			writeField(w, "Rotation", o.Rotation)
		}
		for _, name := range o.Strangers {
			writeField(w, "No certificate or token", name)
		}
		if len(o.Unconfirmed) > 0 {
			writeField(w, "Not confirmed by", format.List(o.Unconfirmed))
		}
	})
}

func clusterSettings() *cobra.Command {
	c := newCommand("settings", "Show the cluster's security settings", cobra.NoArgs,
		func(ctx context.Context, inv *invocation, _ []string) error {
			r, err := inv.Trust.ShowTrust(ctx, &metav1.ShowTrustRequest{})
			return printSettings(inv, r, err)
		})
	c.Long = c.Short + `.

The output shows whether the cluster is closed (requires mutual TLS or a token),
and lists the callers that still have no certificate or token.`
	c.Example = "  ashlar cluster settings"
	return c
}

func clusterSet() *cobra.Command {
	q := &metav1.SetTrustRequest{}
	c := newCommand("set SETTING VALUE", "Change a security setting", cobra.ExactArgs(2),
		func(ctx context.Context, inv *invocation, args []string) error {
			switch setting := strings.Join(args, " "); setting {
			case "access mixed":
				q.Access = metav1.Access_ACCESS_MIXED.Enum()
			case "access closed":
				q.Access = metav1.Access_ACCESS_CLOSED.Enum()
			case "access open":
				return errors.New("the certificate authority cannot be removed: use \"access mixed\" to accept callers without a certificate or token")
			case "encrypt-data on", "encrypt-data off":
				q.EncryptData = new(args[1] == "on")
			case "metric-names hidden", "metric-names shown":
				r, err := inv.Trust.SetTrust(ctx, &metav1.SetTrustRequest{HideMetricNames: new(args[1] == "hidden")})
				return printSettings(inv, r, err)
			default:
				return fmt.Errorf("invalid setting %q: choose access mixed|closed, encrypt-data on|off or metric-names hidden|shown", setting)
			}
			if _, err := inv.Trust.SetTrust(ctx, q); err != nil {
				return err
			}
			if q.GetAccess() == metav1.Access_ACCESS_CLOSED {
				defer inv.Err.Note("Until a cluster is closed, anyone who can reach the embedded etcd can add users and machines: " +
					"check ashlar user list and ashlar machine list.")
			}
			r, err := awaitConfirmation(ctx, inv)
			return printSettings(inv, r, err)
		})
	c.Long = c.Short + `.

The settings are:

  access closed        require a certificate (mutual TLS) or a token
  access mixed         also accept callers that have neither
  encrypt-data on|off  encrypt volume data between machines (default: on)
  metric-names hidden  label metrics with the ids of volumes, not their names
  metric-names shown   show the names to anyone who can read the metrics`
	c.Example = "  ashlar cluster set access closed\n  ashlar cluster set encrypt-data on"
	c.Flags().BoolVar(&q.Force, "force", false, "close the cluster even if that locks out daemons or administrators")
	setDefaultTimeout(c, time.Minute)
	return c
}

// awaitConfirmation waits up to confirmMax for all machines to apply the current settings, and prints a note about
// those that have not.
func awaitConfirmation(ctx context.Context, inv *invocation) (r *metav1.TrustReply, err error) {
	defer awaited.On(ctx, awaited.Named("all machines to confirm"))()
	until := time.Now().Add(confirmMax)
	w := work{Name: "the change on the machines", Resume: "ashlar cluster settings"}
	err = inv.follow(ctx, w, func(ctx context.Context) (_ progress, err error) {
		r, err = inv.Trust.ShowTrust(ctx, &metav1.ShowTrustRequest{})
		return progress{Done: len(r.GetUnconfirmed()) == 0 || time.Now().After(until)}, err
	})
	if late := r.GetUnconfirmed(); len(late) > 0 {
		inv.Err.Note("These machines keep their previous settings until their daemons reach a metaserver: %s.", format.List(late))
	}
	return r, err
}

func clusterRotateCA() *cobra.Command {
	q := &metav1.RotateAuthorityRequest{}
	c := newCommand("rotate-ca", "Rotate the certificate authority and all certificates", cobra.NoArgs,
		func(ctx context.Context, inv *invocation, _ []string) error {
			r, err := inv.Trust.RotateAuthority(ctx, q)
			if err != nil {
				return err
			}
			w := work{Name: "the rotation", Resume: inv.sameCommand(), Start: progress{Text: r.GetRotation(), Stage: r.GetRotation()}}
			err = inv.follow(ctx, w, func(ctx context.Context) (progress, error) {
				r, err := inv.Trust.ShowTrust(ctx, &metav1.ShowTrustRequest{})
				return progress{Text: r.GetRotation(), Stage: r.GetRotation(), Done: r.GetRotation() == ""}, err
			})
			if err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
				return &callError{err.Error() + "\nIf it waits for machines, start their daemons, remove the machines, or add --force.", err}
			}
			if err == nil {
				r, err = awaitConfirmation(ctx, inv)
			}
			return printSettings(inv, r, err)
		})
	c.Long = c.Short + `.

All machines first trust the new certificate authority, then receive new
certificates, and finally stop trusting the old authority. I/O continues
throughout.

Each step waits for all machines, and the rotation continues after this command
exits. Run the command again to follow a rotation in progress.`
	c.Example = "  ashlar cluster rotate-ca"
	c.Flags().BoolVar(&q.Force, "force", false, "do not wait for machines without a running daemon; they must join again")
	setDefaultTimeout(c, 2*time.Minute)
	return c
}
