// Description of this process for operators, in the handshake of a session stream.

package switchboard

import (
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"runtime/debug"
	"strconv"
	"strings"
)

// libraryVersion is written by deploy/package/versions, because a replaced module has no version.
const libraryVersion = "0.7.0"

const descriptionHeader = "Switchboard-Server"

// genericElement matches the parts of an import path that many programs have.
var genericElement = regexp.MustCompile(`^(|app|cmd|command-line-arguments|main|server|src|v\d+)$`)

// describeProcess returns the value of the header.
func describeProcess(application string) string {
	// Each field is optional.
	host, _ := os.Hostname()
	return url.Values{
		"application": {truncate(strings.ToValidUTF8(application, "\uFFFD"), nameBytesMax)},
		"host":        {host},
		"pid":         {strconv.Itoa(os.Getpid())},
		"library":     {"switchboard-go"},
		"version":     {libraryVersion},
	}.Encode()
}

// defaultApplication prefers the main package to the file, whose name may have a platform in it.
func defaultApplication() string {
	if name := os.Getenv("OTEL_SERVICE_NAME"); name != "" {
		return name
	}

	if build, ok := debug.ReadBuildInfo(); ok {
		elements := strings.Split(build.Path, "/")
		for index := len(elements) - 1; index >= 0; index-- {
			if !genericElement.MatchString(elements[index]) {
				return elements[index]
			}
		}
	}

	if len(os.Args) == 0 {
		return ""
	}
	return strings.TrimSuffix(filepath.Base(os.Args[0]), ".exe")
}
