// Rules that name the topics and users whose messages are stored.

package switchboard

import (
	"context"
	"net/http"
	"time"
)

// MessageRule has patterns, at least one in all, and limits for each topic or user. In
// [Service.SetMessageRule], an existing rule keeps its value for a zero limit or a nil list.
type MessageRule struct {
	Name   string   `json:"name,omitempty"`
	Topics []string `json:"topics,omitempty"`
	Users  []string `json:"users,omitempty"`
	// Count is the maximum number of messages: 1,000 by default.
	Count int `json:"count,omitempty"`
	// Age is the maximum age of a message, rounded up to seconds: 1 day by default.
	Age time.Duration `json:"-"`
	// Bytes is the maximum size of the messages: 1 MiB by default.
	Bytes int64 `json:"bytes,omitempty"`
	// UnconfirmedAfter is the delay of EventInboxUnconfirmed, rounded up to seconds and below Age.
	// The event is off by default, and a negative value turns it off again.
	UnconfirmedAfter time.Duration `json:"-"`

	_ namedFields
}

// ruleBody is a rule as the API spells it.
type ruleBody struct {
	MessageRule
	AgeSeconds              int64  `json:"age_s,omitempty"`
	UnconfirmedAfterSeconds *int64 `json:"unconfirmed_after_s,omitempty"`
}

func ruleBodyOf(rule MessageRule) ruleBody {
	body := ruleBody{MessageRule: rule, AgeSeconds: wholeSeconds(rule.Age)}
	if rule.UnconfirmedAfter != 0 {
		body.UnconfirmedAfterSeconds = new(int64)
	}
	if rule.UnconfirmedAfter > 0 {
		*body.UnconfirmedAfterSeconds = wholeSeconds(rule.UnconfirmedAfter)
	}
	return body
}

func wholeSeconds(duration time.Duration) int64 { return (millis(duration) + 999) / 1000 }

func (b ruleBody) rule() MessageRule {
	b.Age = time.Duration(b.AgeSeconds) * time.Second
	if b.UnconfirmedAfterSeconds != nil {
		b.UnconfirmedAfter = time.Duration(*b.UnconfirmedAfterSeconds) * time.Second
	}
	return b.MessageRule
}

// ruleChange is the body of a change, in which an empty list removes all patterns.
type ruleChange struct {
	ruleBody
	Topics *[]string `json:"topics,omitempty"`
	Users  *[]string `json:"users,omitempty"`
}

func unlessNil(patterns []string) *[]string {
	if patterns == nil {
		return nil
	}
	return &patterns
}

// SetMessageRule creates or changes the rule with this name, and returns it with all its limits.
func (s *Service) SetMessageRule(ctx context.Context, rule MessageRule) (MessageRule, error) {
	if failure := checkName("Name", rule.Name, nameBytesMax); failure != nil {
		return MessageRule{}, failure
	}
	if rule.Age < 0 {
		return MessageRule{}, errorf(CodeBadRequest, "Age: %v is negative", rule.Age)
	}

	body := ruleChange{ruleBodyOf(rule), unlessNil(rule.Topics), unlessNil(rule.Users)}
	body.Name = ""

	var answer ruleBody
	r := request{method: http.MethodPut, path: "/v1/message-rules/" + segment(rule.Name), body: mustMarshal(body)}
	err := s.change(ctx, r, 0, &answer)
	return answer.rule(), err
}

// DeleteMessageRule deletes a rule, and reports whether there was one with this name.
func (s *Service) DeleteMessageRule(ctx context.Context, name string) (existed bool, err error) {
	if failure := checkName("name", name, nameBytesMax); failure != nil {
		return false, failure
	}
	return s.remove(ctx, "/v1/message-rules/"+segment(name))
}

// MessageRules lists the rules in the order of their names.
func (s *Service) MessageRules(ctx context.Context) (rules []MessageRule, _ error) {
	var list struct{ Rules []ruleBody }
	if err := s.lookUp(ctx, request{path: "/v1/message-rules" + s.consistencyQuery}, &list); err != nil {
		return nil, err
	}

	for _, body := range list.Rules {
		rules = append(rules, body.rule())
	}
	return rules, nil
}
