// Secrets and keys that come as the content of a file. The program has the same grammar.

package switchboard

import (
	"fmt"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"
)

var (
	commentPattern = regexp.MustCompile(`(^|[\s\p{Z}])#.*`)
	quotedPattern  = regexp.MustCompile(`^(".*"|'.*')$`)
	headingPattern = regexp.MustCompile(`^(;|//|-----|\{\{|\$\{|<%)|:$`)
)

// secretsIn returns the secrets in a setting: at least one. Text with a line break is the content
// of a file, and anything else is the secret itself. An error names the number of a line, and never
// its text.
func secretsIn(setting, value string, bytesMin int) (secrets []string, _ *Error) {
	if !strings.Contains(value, "\n") || !utf8.ValidString(value) {
		if len(value) < bytesMin {
			return nil, errorf(CodeBadRequest, "%s: at least %d bytes", setting, bytesMin)
		}
		return []string{value}, nil
	}

	lines := strings.Split(strings.TrimPrefix(value, "\ufeff"), "\n")
	for index, line := range lines {
		lines[index] = strings.TrimSpace(commentPattern.ReplaceAllString(line, ""))
	}
	secrets = without(lines, "")
	if len(secrets) == 0 {
		return nil, errorf(CodeBadRequest, "%s: the file has no secret; # begins a comment", setting)
	}

	for index, line := range lines {
		if flaw := flawOf(line, bytesMin, len(secrets) > 1); flaw != "" {
			return nil, errorf(CodeBadRequest, "%s: line %d %s", setting, index+1, flaw)
		}
	}
	return secrets, nil
}

// keyIn returns the key for the API, from its text or from the content of its file.
func keyIn(value string) (string, *Error) {
	keys, failure := secretsIn("Key", value, 0)
	if failure != nil {
		return "", failure
	}
	if len(keys) > 1 {
		return "", errorf(CodeBadRequest, "Key: the file has several keys; leave only one")
	}
	return strings.TrimSpace(keys[0]), nil
}

// flawOf returns "" for a line that is empty or a secret.
func flawOf(line string, bytesMin int, hasOthers bool) string {
	has := func(kind func(rune) bool) bool { return strings.IndexFunc(line, kind) >= 0 }
	switch {
	case line == "":
	case has(unicode.IsControl):
		return "has a control character"
	case quotedPattern.MatchString(line):
		return "stands in quotation marks; remove them"
	case headingPattern.MatchString(line):
		return "looks like a heading or a placeholder; begin a comment with #"
	case !has(unicode.IsLetter) && !has(unicode.IsNumber):
		return "has no letter or digit; begin a comment with #"
	case len(line) < bytesMin:
		return fmt.Sprintf("has fewer than %d bytes", bytesMin)
	case hasOthers && has(unicode.IsSpace):
		return "has white space beside other secrets; begin a comment with #"
	}
	return ""
}
