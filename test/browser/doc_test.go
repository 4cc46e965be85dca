// Package browser tests the console in headless Chromium, against "ashlar dev". The tests need the build tag e2e.
//
// Each flow uses only the keyboard. axe-core checks each page for accessibility in light and dark mode, and each page
// must fit a phone screen. E2E_PICTURES=DIR saves a screenshot of each page.
package browser
