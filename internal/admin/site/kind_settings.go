package site

import (
	"context"
	"fmt"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// The settings have no initial values, so that pruning never weakens the cluster's security.
var settings = &kind{
	section: "settings", noun: "settings", doc: "The settings of ashlar cluster set.", command: "ashlar cluster set",
	fields: []field{
		{key: "access", form: oneOf("mixed", "closed"), doc: "Whether callers without a certificate or token are accepted (mixed) or not (closed)."},
		{key: "encrypt-data", form: boolForm, doc: "Whether volume data is encrypted between machines."},
		{key: "metric-names", form: oneOf("shown", "hidden"), doc: "Whether metrics have the names of volumes."},
	},
	list: func(ctx context.Context, c *Cluster, s *section) error {
		r, err := c.Trust.ShowTrust(ctx, &metav1.ShowTrustRequest{})
		v := s.add("", values{"metric-names": "shown"}).values
		if r.GetHideMetricNames() {
			v["metric-names"] = "hidden"
		}
		if t := r.GetTrust(); len(t.GetAuthorities()) > 0 { // an open cluster has neither setting
			v["access"] = strings.ToLower(strings.TrimPrefix(t.GetAccess().String(), "ACCESS_"))
			v["encrypt-data"] = fmt.Sprint(t.GetEncryptData())
		}
		return err
	},
	update: func(ctx context.Context, c *call) error {
		if c.changed["metric-names"] {
			if _, err := c.Trust.SetTrust(ctx, &metav1.SetTrustRequest{HideMetricNames: new(c.values["metric-names"] == "hidden")}); err != nil {
				return err
			}
		}
		if !c.changed["access"] && !c.changed["encrypt-data"] {
			return nil
		}
		return errOf(c.Trust.SetTrust(ctx, &metav1.SetTrustRequest{
			Access:      ifChanged(c, "access", metav1.Access(metav1.Access_value["ACCESS_"+strings.ToUpper(c.values["access"])])),
			EncryptData: ifChanged(c, "encrypt-data", c.values.isTrue("encrypt-data")),
		}))
	},
}
