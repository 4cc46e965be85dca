package bucket

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"regexp"
	"slices"
	"strings"
)

// amazonEndpoint is what s3cmd writes for Amazon S3. It serves only one region, so it counts as no endpoint.
const amazonEndpoint = "https://s3.amazonaws.com"

// servicesSection starts the name of a section with the endpoints of services, in an AWS configuration.
const servicesSection = "services "

// withoutOtherServices removes the settings of all services except S3. In a section of services, those of each are indented
// below a line "SERVICE =". Nowhere else does indentation matter.
func withoutOtherServices(lines []string) (out []string) {
	var inServices, other bool
	var depth int // of the latest service
	for _, line := range lines {
		text := strings.TrimSpace(line)
		indent := strings.Index(line, text)
		switch header, isHeader := strings.CutPrefix(text, "["); {
		case isHeader:
			inServices = strings.HasPrefix(strings.Join(strings.Fields(header), " "), servicesSection)
			other = false
			depth = math.MaxInt
		case inServices && text != "" && !strings.ContainsAny(text[:1], "#;") && indent <= depth:
			name, value, _ := strings.Cut(text, "=")
			isService := value == "" || strings.ContainsAny(value, "#;")
			other = isService && !strings.EqualFold(strings.TrimSpace(name), "s3")
			depth = indent
		}
		if !other {
			out = append(out, line)
		}
	}
	return out
}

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
	values := p.setting(profile, fieldRegion, fieldDefaultRegion, fieldLocation)
	if len(values) != 1 || !regionPattern().MatchString(values[0]) {
		return ""
	}
	switch values[0] { // s3cmd's names
	case "US": // its default, whatever the server
		return ""
	case "EU":
		return "eu-west-1"
	}
	return values[0]
}

// endpoint returns the URL of a profile's server, or "" if it names none.
func (p profiles) endpoint(profile map[field][]string) (string, error) {
	var values []string
	for _, name := range profile[fieldServices] {
		section := p[servicesSection+name]
		values = append(values, section[fieldEndpoint]...)
	}
	if len(values) == 0 {
		values = p.setting(profile, fieldS3Endpoint, fieldEndpoint)
	}
	if len(values) == 0 {
		return "", p.checkNoEndpoint(profile)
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
	switch {
	case strings.ContainsAny(endpoint, `$"'`) || (Config{Endpoint: endpoint}).validateEndpoint() != nil:
		return "", errors.New("the endpoint in the file is not a URL such as https://s3.example.com")
	case endpoint == amazonEndpoint:
		return "", nil
	}
	return endpoint, nil
}

// endpointName matches the names under which a file may have the address of a server.
var endpointName = regexp.MustCompile(`^(url|host|hostname|server|serverurl|.+endpoint(url)?s?|endpoints)$`)

// isUnknownEndpoint reports whether a setting looks like the address of the server, but has a name that no known tool uses.
func isUnknownEndpoint(f field, value string) bool {
	otherPurpose := f == "websiteendpoint" || f == "stsendpoint"   // of s3cmd and rclone
	isSwitch := isFalse(value) || strings.EqualFold(value, "true") // such as use_fips_endpoint
	return endpointName.MatchString(string(f)) && !otherPurpose && !isSwitch
}

// checkNoEndpoint returns an error if the file has an endpoint that may be meant for a profile without one. Its access
// key would otherwise be sent to Amazon.
func (p profiles) checkNoEndpoint(profile map[field][]string) error {
	if len(p.setting(profile, fieldUnknownEndpoint)) > 0 {
		return errors.New("the file seems to have an endpoint, but under another name than AWS_ENDPOINT_URL")
	}
	// The sections that clearly belong to other profiles.
	taken := map[string]bool{}
	for name, section := range p {
		isGeneral := name == "default" || strings.EqualFold(name, "s3") || strings.HasPrefix(name, servicesSection)
		if !isGeneral || p.hasCredentials(name) {
			taken[name] = true
		}
		for _, services := range section[fieldServices] {
			taken[servicesSection+services] = true
		}
	}
	for _, name := range slices.Sorted(maps.Keys(p)) {
		section := p[name]
		if !taken[name] && len(section[fieldS3Endpoint])+len(section[fieldEndpoint])+len(section[fieldUnknownEndpoint]) > 0 {
			return fmt.Errorf("the file has an endpoint in the section %.40q, which does not apply to its access key", name)
		}
	}
	if len(profile[fieldServices]) > 0 {
		return errors.New("the profile refers to a section of services, but the file has none of that name with an endpoint for S3")
	}
	return nil
}

func isFalse(value string) bool {
	return slices.Contains([]string{"false", "no", "0"}, strings.ToLower(value))
}
