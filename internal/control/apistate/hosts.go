package apistate

// The values of LostPath.cause.
const (
	PathGatewayDown = "gateway-down"
	PathNoLink      = "no-link"
	PathStalled     = "stalled"
	PathTimeout     = "timeout"
)

// The values of Session.access_state.
const (
	AccessOptimized    = "optimized"
	AccessNonOptimized = "non-optimized"
	AccessUnavailable  = "unavailable"
)

// The values of RefusedLogin.reason.
const (
	RefusedNotAllowed     = "not-allowed"
	RefusedNoTarget       = "no-target"
	RefusedAuthentication = "authentication"
	RefusedOther          = "other"
	// RefusedDiscoveryOnly is no failure: an initiator that no access list names has run a discovery, and no login since.
	RefusedDiscoveryOnly = "discovery-only"
)
