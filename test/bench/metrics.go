package main

import (
	"context"
	"errors"
	"io"
	"net/http"
)

// fetchMetrics returns the metrics of a daemon.
func fetchMetrics(ctx context.Context, url string) (string, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, http.NoBody)
	if err != nil {
		return "", err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	return string(text), err
}

// retries returns the number of requests that the gateway has sent again after a timeout, or nil if it does not tell.
func (t target) retries(ctx context.Context) *float64 {
	if t.metrics == "" {
		return nil
	}
	text, err := fetchMetrics(ctx, t.metrics)
	n, found := sumLines(text, `ashlar_gateway_request_retries_total{reason="timeout"}`)
	if err != nil || !found {
		return nil
	}
	return &n
}

// fragmentation has the fragments per MiB, and the bytes that defragmentation has moved since the start.
type fragmentation struct{ perMiB, moved float64 }

// fragmentation returns the means of the target's chunkservers.
func (t target) fragmentation(ctx context.Context) (f fragmentation, err error) {
	if len(t.diskMetrics) == 0 {
		return f, errors.New("the target has no chunkservers")
	}
	for _, url := range t.diskMetrics {
		text, err := fetchMetrics(ctx, url)
		if err != nil {
			return f, err
		}
		moved, found := sumLines(text, "ashlar_chunkserver_compacted_bytes_total")
		if !found {
			return f, errors.New(url + " does not have the bytes moved by defragmentation")
		}
		perMiB, _ := sumLines(text, "ashlar_chunkserver_pieces_per_mib")
		f.perMiB += perMiB / float64(len(t.diskMetrics))
		f.moved += moved / float64(len(t.diskMetrics))
	}
	return f, nil
}
