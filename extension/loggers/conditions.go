package loggers

import (
	"fmt"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/expr"
	"github.com/musterhq/muster/resource"
)

// conditions are expressions as in the vars of a route, on the variables of a finished request.
type conditions expr.All

// UnmarshalJSON implements json.Unmarshaler.
func (c *conditions) UnmarshalJSON(text []byte) error {
	var vars structpb.ListValue
	if err := vars.UnmarshalJSON(text); err != nil {
		return err
	}
	all, problems := resource.ParseVars(&vars)
	if len(problems) > 0 {
		return fmt.Errorf("expression%s: %s", problems[0].Path, problems[0].Message)
	}
	*c = conditions(expr.Compile(all))
	return nil
}

// meets reports whether all conditions hold.
func (v *view) meets(all conditions) bool { return expr.All(all).Hold(v.variable) }
