package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"time"
)

// account is where a pod finds the credentials of its service account.
const account = "/var/run/secrets/kubernetes.io/serviceaccount/"

// apiServer is a client of Kubernetes.
type apiServer struct {
	url    string
	client *http.Client
}

func inCluster() (*apiServer, error) {
	ca, err := os.ReadFile(account + "ca.crt")
	if err != nil {
		return nil, err
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	return &apiServer{
		url:    "https://" + net.JoinHostPort(os.Getenv("KUBERNETES_SERVICE_HOST"), os.Getenv("KUBERNETES_SERVICE_PORT")),
		client: &http.Client{Timeout: 2 * time.Minute, Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}},
	}, nil
}

// get decodes the first JSON value of the response.
func (s *apiServer) get(ctx context.Context, path string, into any) error {
	return s.do(ctx, http.MethodGet, path, nil, into)
}

// patch applies a JSON merge patch.
func (s *apiServer) patch(ctx context.Context, path string, change object) error {
	body, err := json.Marshal(change)
	if err != nil {
		return err
	}
	return s.do(ctx, http.MethodPatch, path, body, new(object))
}

// awaitChange returns when a collection has changed since the version, or after a minute.
func (s *apiServer) awaitChange(ctx context.Context, path, version string) error {
	err := s.get(ctx, path+"?watch=true&timeoutSeconds=60&resourceVersion="+version, new(object))
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

func (s *apiServer) do(ctx context.Context, method, path string, body []byte, into any) error {
	token, err := os.ReadFile(account + "token") // kubelet renews it
	if err != nil {
		return err
	}
	request, err := http.NewRequestWithContext(ctx, method, s.url+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	request.Header.Set("Authorization", "Bearer "+string(token))
	request.Header.Set("Content-Type", "application/merge-patch+json")
	response, err := s.client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		text, _ := io.ReadAll(io.LimitReader(response.Body, 1024)) // the status is the error
		return fmt.Errorf("%s %s: %s: %s", method, path, response.Status, text)
	}
	return json.NewDecoder(response.Body).Decode(into)
}
