// Patterns of rules, as the directory reads them.

package switchboard

import "strings"

// pattern has the literal texts around its wildcards.
type pattern []string

// parsePattern reads a text in which * matches any characters. \* is a star, and \\ a backslash.
func parsePattern(text string) (parts pattern) {
	var literal []byte
	for index := 0; index < len(text); index++ {
		switch rest := text[index:]; {
		case rest[0] == '*':
			parts = append(parts, string(literal))
			literal = nil
		case strings.HasPrefix(rest, `\*`) || strings.HasPrefix(rest, `\\`):
			literal = append(literal, rest[1])
			index++
		default:
			literal = append(literal, rest[0])
		}
	}
	return append(parts, string(literal))
}

func (p pattern) matches(name string) bool {
	last := len(p) - 1
	if last == 0 {
		return name == p[0]
	}
	if !strings.HasPrefix(name, p[0]) {
		return false
	}

	// Between two stars, the leftmost match is as good as any other.
	rest := name[len(p[0]):]
	for _, part := range p[1:last] {
		_, after, found := strings.Cut(rest, part)
		if !found {
			return false
		}
		rest = after
	}
	return strings.HasSuffix(rest, p[last])
}
