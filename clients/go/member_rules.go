// Rules that name the topics whose members the directory tracks, and the lists of members.

package switchboard

import (
	"context"
	"net/http"
	"net/url"
	"time"
)

// NoGrace is the Grace of a [MemberRule] under which a member leaves at once.
const NoGrace time.Duration = -1

// reportsWait is the time for which the cluster waits for the members under a new rule.
const reportsWait = 3 * time.Second

// MemberRule has at least one pattern of topics. An existing rule keeps its patterns for a nil list.
type MemberRule struct {
	Name   string   `json:"name,omitempty"`
	Topics []string `json:"topics,omitempty"`
	// Grace is the time for which a user stays a member without a subscribed connection: [NoGrace],
	// or up to 5 minutes. Zero keeps that of an existing rule, and is 1.5 s for a new one.
	Grace time.Duration `json:"-"`

	_ namedFields
}

// memberRuleBody is a rule as the API spells it.
type memberRuleBody struct {
	MemberRule
	GraceMs int64 `json:"grace_ms"`
}

func (b memberRuleBody) rule() MemberRule {
	b.Grace = orDefault(fromMillis(b.GraceMs), NoGrace)
	return b.MemberRule
}

// TopicUsers are the members of a topic.
type TopicUsers struct {
	Topic string   `json:"topic"`
	Users []string `json:"users"`
	// Complete is false if the processes in Unknown may have further members.
	Complete bool     `json:"complete"`
	Unknown  []string `json:"unknown"`
	// Revision is the position after which a watch continues the list.
	Revision uint64 `json:"revision"`

	_ namedFields
}

// RuleTopics are the topics of a member rule that have members.
type RuleTopics struct {
	Rule   string   `json:"rule"`
	Topics []string `json:"topics"`
	// Complete is false if further topics may have members, as on the processes in Unknown.
	Complete bool     `json:"complete"`
	Unknown  []string `json:"unknown"`
	// Revision is the position after which a watch continues the list.
	Revision uint64 `json:"revision"`

	_ namedFields
}

// memberList is a page of [TopicUsers] or of [RuleTopics], or the sum of all pages.
type memberList struct {
	Users, Topics, Unknown []string
	Complete               bool
	Revision               uint64
	NextCursor             string `json:"next_cursor"`
}

// UserTopics are the topics of a user.
type UserTopics struct {
	Topics []UserTopic `json:"topics"`
	// Complete is false if the user may have further topics, as on the processes in Unknown.
	Complete bool     `json:"complete"`
	Unknown  []string `json:"unknown"`
	Revision uint64   `json:"revision"`

	_ namedFields
}

// UserTopic is one topic of a user.
type UserTopic struct {
	Topic string `json:"topic"`
	// Connections is the number of the user's subscribed connections, and 0 during a grace period.
	Connections int `json:"connections"`
	// Member says that the directory has the user as a member, under a [MemberRule].
	Member bool `json:"member"`

	_ namedFields
}

// SetMemberRule creates or changes the rule with this name, and returns it with its grace period.
func (s *Service) SetMemberRule(ctx context.Context, rule MemberRule) (MemberRule, error) {
	if failure := checkName("Name", rule.Name, nameBytesMax); failure != nil {
		return MemberRule{}, failure
	}

	body := map[string]any{}
	if rule.Topics != nil {
		body["topics"] = rule.Topics
	}
	switch {
	case rule.Grace == NoGrace:
		body["grace_ms"] = 0
	case rule.Grace < 0:
		return MemberRule{}, errorf(CodeBadRequest, "Grace: %v is negative", rule.Grace)
	case rule.Grace > 0:
		body["grace_ms"] = millis(rule.Grace)
	}

	var answer memberRuleBody
	r := request{method: http.MethodPut, path: "/v1/member-rules/" + segment(rule.Name), body: mustMarshal(body)}
	if err := s.change(ctx, r, reportsWait, &answer); err != nil {
		return MemberRule{}, err
	}
	return answer.rule(), nil
}

// DeleteMemberRule deletes a rule, and reports whether there was one with this name.
func (s *Service) DeleteMemberRule(ctx context.Context, name string) (existed bool, err error) {
	if failure := checkName("name", name, nameBytesMax); failure != nil {
		return false, failure
	}
	return s.remove(ctx, "/v1/member-rules/"+segment(name))
}

// MemberRules lists the rules in the order of their names.
func (s *Service) MemberRules(ctx context.Context) (rules []MemberRule, _ error) {
	var list struct{ Rules []memberRuleBody }
	if err := s.lookUp(ctx, request{path: "/v1/member-rules" + s.consistencyQuery}, &list); err != nil {
		return nil, err
	}

	for _, body := range list.Rules {
		rules = append(rules, body.rule())
	}
	return rules, nil
}

// TopicUsers lists all members of a topic, always linearizably. Each page of 1,000 has its own
// deadline. The error has the code conflict if no member rule covers the topic.
func (s *Service) TopicUsers(ctx context.Context, topic string) (TopicUsers, error) {
	if failure := ToTopic(topic).check(); failure != nil {
		return TopicUsers{}, failure
	}

	all, err := s.memberList(ctx, ToTopic(topic).path()+"/users")
	if err != nil {
		return TopicUsers{}, err
	}
	return TopicUsers{
		Topic: topic, Users: all.Users, Complete: all.Complete, Unknown: all.Unknown, Revision: all.Revision,
	}, nil
}

// RuleTopics lists all topics of a member rule that have members, always linearizably. Each page of
// 1,000 has its own deadline. The error has the code not_found if there is no such rule.
func (s *Service) RuleTopics(ctx context.Context, name string) (RuleTopics, error) {
	if failure := checkName("name", name, nameBytesMax); failure != nil {
		return RuleTopics{}, failure
	}

	all, err := s.memberList(ctx, "/v1/member-rules/"+segment(name)+"/topics")
	if err != nil {
		return RuleTopics{}, err
	}
	return RuleTopics{
		Rule: name, Topics: all.Topics, Complete: all.Complete, Unknown: all.Unknown, Revision: all.Revision,
	}, nil
}

func (s *Service) memberList(ctx context.Context, path string) (memberList, error) {
	all := memberList{Complete: true}
	parameters := url.Values{"limit": {itemsPerPage}}
	for {
		var page memberList
		if err := s.lookUp(ctx, request{path: path + "?" + parameters.Encode()}, &page); err != nil {
			return memberList{}, err
		}

		all.Users = append(all.Users, page.Users...)
		all.Topics = append(all.Topics, page.Topics...)
		all.Complete = all.Complete && page.Complete
		all.Unknown = appendNew(all.Unknown, page.Unknown)
		all.Revision = page.Revision

		if page.NextCursor == "" {
			return all, nil
		}
		parameters.Set("cursor", page.NextCursor)
	}
}

// UserTopics lists the subscriptions and memberships of a user.
func (s *Service) UserTopics(ctx context.Context, user string) (UserTopics, error) {
	if failure := ToUser(user).check(); failure != nil {
		return UserTopics{}, failure
	}

	// In an app without member rules, the response has no field complete.
	all := UserTopics{Complete: true}
	r := request{path: ToUser(user).path() + "/topics" + s.consistencyQuery}
	if err := s.lookUp(ctx, r, &all); err != nil {
		return UserTopics{}, err
	}

	all.Complete = all.Complete && len(all.Unknown) == 0
	return all, nil
}
