package code

import (
	"errors"
	"fmt"
)

// bodyError is the error of a body that cannot be read. The client is at fault, and not the code.
type bodyError struct{ error }

func (e bodyError) Unwrap() error { return e.error }

func (r *request) Body() ([]byte, error) {
	if !r.execution.ReadsBody {
		return nil, errors.New("the route is not prepared for reading the body: call ngx.req.get_body_data by its name")
	}
	r.budget.pause()
	body, err := r.current.Body()
	if err != nil {
		return nil, bodyError{err}
	}
	r.budget.allowBody(len(body))
	return body, nil
}

func (r *request) SetBody(body []byte) error {
	if limit := r.current.BodyLimit(); int64(len(body)) > limit {
		return fmt.Errorf("the new body is larger than the limit of %d bytes", limit)
	}
	switch old, err := r.Body(); {
	case err != nil:
		return err
	case len(old) == 0 && len(body) > 0: // Envoy would forward the request without it
		return errors.New("the request has no body that code could replace")
	case len(old) == 0:
		return nil
	}
	r.current.SetBody(body)
	return nil
}
