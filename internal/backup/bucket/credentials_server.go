package bucket

import (
	"errors"
	"net/url"
	"slices"
	"strings"
)

// amazonEndpoint is what s3cmd writes for Amazon S3. It serves only one region, so it counts as no endpoint.
const amazonEndpoint = "https://s3.amazonaws.com"

// setting returns the values of the first of the fields that is set in a profile, or else outside all profiles.
func (p profiles) setting(profile map[field][]string, fields ...field) []string {
	for _, values := range []map[field][]string{profile, p[""]} {
		for _, f := range fields {
			if len(values[f]) > 0 {
				return values[f]
			}
		}
	}
	return nil
}

// region returns the region of a profile, if it has exactly one. A server that expects another region names it.
func (p profiles) region(profile map[field][]string) string {
	values := p.setting(profile, fieldRegion, fieldDefaultRegion)
	if len(values) != 1 || !regionPattern.MatchString(values[0]) {
		return ""
	}
	return values[0]
}

// endpoint returns the URL of a profile's server, or "" if it names none.
func (p profiles) endpoint(profile map[field][]string) (string, error) {
	values := p.setting(profile, fieldS3Endpoint, fieldEndpoint)
	if len(values) == 0 {
		return "", nil
	}
	if len(values) > 1 {
		return "", errors.New("the file has several endpoints")
	}
	endpoint := strings.TrimRight(values[0], "/")
	if !strings.Contains(endpoint, "://") { // rclone and s3cmd take a host name
		scheme := "https://"
		if slices.ContainsFunc(p.setting(profile, fieldHTTPS), isFalse) {
			scheme = "http://"
		}
		endpoint = scheme + endpoint
	}
	u, err := url.Parse(endpoint)
	switch {
	case err != nil || strings.ContainsAny(endpoint, `$"'`) || (Config{Endpoint: endpoint}).validateEndpoint() != nil:
		return "", errors.New("the endpoint in the file is not a URL such as https://s3.example.com")
	case strings.Contains(u.Path, "/api/v1/"): // in the file that MinIO's console saves
		return "", errors.New("the file has the address of the server's console, not of its S3 API")
	case endpoint == amazonEndpoint:
		return "", nil
	}
	return endpoint, nil
}

func isFalse(value string) bool {
	return slices.Contains([]string{"false", "no", "0"}, strings.ToLower(value))
}
