package console

import (
	"cmp"
	"context"
	"errors"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/sanurl"
)

// moveInPage shows the form for another SAN, with the LUNs that an action has found.
func moveInPage(_ context.Context, v *visit) (data, error) {
	if _, err := sanurl.Parse(v.Field("url")); err != nil {
		v.r.Form.Del("url") // it may contain a secret
	}
	return data{"Scan": v.scan}, nil
}

// sanLogin returns the CHAP credentials of the form, or nil.
func (v *visit) sanLogin() (*metav1.SanLogin, error) {
	l := &metav1.SanLogin{
		User: v.Field("user"), Secret: v.postedSecret("secret"), TargetUser: v.Field("target-user"), TargetSecret: v.postedSecret("target-secret"),
	}
	switch {
	case (l.GetUser() == "") != (l.GetSecret() == ""), (l.GetTargetUser() == "") != (l.GetTargetSecret() == ""):
		return nil, errors.New("enter each CHAP user together with its secret, which the form does not keep")
	case l.GetUser() == "" && l.GetTargetUser() == "":
		return nil, nil
	}
	return l, nil
}

// sanAccess returns the URL of the chosen LUN, or else that in the form.
func (v *visit) sanAccess(chosen string) (string, *metav1.SanLogin, error) {
	u, err := sanurl.Parse(cmp.Or(chosen, v.Field("url")))
	if errors.Is(err, sanurl.ErrCredentials) {
		return "", nil, errors.New("enter the CHAP credentials in their own fields, not in the address")
	} else if err != nil {
		return "", nil, err
	}
	login, err := v.sanLogin()
	return u.String(), login, err
}

func scanSAN(ctx context.Context, v *visit) (string, error) {
	url, login, err := v.sanAccess("")
	if err == nil {
		v.scan, err = v.admin.ScanLuns(ctx, &metav1.ScanLunsRequest{Url: url, Login: login})
	}
	return "", err
}

func createFromSAN(ctx context.Context, v *visit) (string, error) {
	url, login, err := v.sanAccess(v.Field("lun"))
	if err != nil {
		return "", err
	}
	r, err := v.admin.CreateFromLuns(ctx, &metav1.CreateFromLunsRequest{
		Name: v.Field("name"), Url: url, Login: login, Pool: v.Field("pool"),
		KeepIdentity: v.Field("keep-identity") != "", NoReservation: v.Field("no-reservation") != "",
	})
	return v.started(r, "moved-in"), err
}

func releaseSAN(ctx context.Context, v *visit) (string, error) {
	url, login, err := v.sanAccess(v.Field("lun"))
	if err == nil {
		_, err = v.admin.ReleaseLuns(ctx, &metav1.ReleaseLunsRequest{Url: url, Login: login})
	}
	return "/move-in?done=released", err
}
