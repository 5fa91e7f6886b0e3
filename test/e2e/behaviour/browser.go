package behaviour

import (
	"context"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"net/url"
	"strings"
)

// maxRedirects is how many a browser follows.
const maxRedirects = 8

// browse sends a step's request with the cookies of its browser, and keeps those of the answer.
func (w *World) browse(ctx context.Context, gate Gate, s Step, n int) answer {
	jar := w.browsers[s.Browser]
	if jar == nil {
		jar, _ = cookiejar.New(nil) // no options, no error
		w.browsers[s.Browser] = jar
	}
	headers := s.Headers
	for range maxRedirects {
		_, at, _ := strings.Cut(s.Send, " ")
		u, err := url.Parse(at)
		if err != nil {
			return answer{err: err}
		}
		s.Headers = map[string]Values{}
		for name, values := range headers {
			s.Headers[name] = values
		}
		var cookies []string
		for _, c := range jar.Cookies(u) {
			cookies = append(cookies, c.Name+"="+c.Value)
			if c.Name == s.RepeatCookie {
				s.Headers[c.Name] = Values{c.Value}
			}
		}
		if len(cookies) > 0 {
			s.Headers["Cookie"] = append(Values{strings.Join(cookies, "; ")}, headers["Cookie"]...)
		}
		a := w.sendTimed(ctx, gate, s, n)
		if a.err != nil {
			return a
		}
		jar.SetCookies(u, (&http.Response{Header: a.header}).Cookies())
		if !s.Follow || a.status != http.StatusFound {
			return a
		}
		to, err := u.Parse(a.header.Get("Location"))
		if err == nil && to.Hostname() == "127.0.0.1" {
			page := w.visitProvider(ctx, jar, to, !s.NoPassword)
			if page.status != http.StatusFound || to.Path == logoutPath {
				return page
			}
			to, err = url.Parse(page.header.Get("Location"))
		}
		if err != nil {
			return answer{err: err}
		}
		s.Send, s.Body = "GET "+to.String(), ""
	}
	return answer{err: http.ErrUseLastResponse}
}

// visitProvider has a browser open a page of the identity provider. Its user may enter the password, but confirms nothing.
func (w *World) visitProvider(ctx context.Context, jar http.CookieJar, u *url.URL, withPassword bool) answer {
	send := func(method, form string) answer {
		req, page := httptest.NewRequestWithContext(ctx, method, u.String(), strings.NewReader(form)), httptest.NewRecorder()
		req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		for _, c := range jar.Cookies(u) {
			req.AddCookie(c)
		}
		w.idp.ServeHTTP(page, req)
		jar.SetCookies(u, (&http.Response{Header: page.Header()}).Cookies())
		return answer{status: page.Code, header: page.Header(), body: page.Body.String()}
	}
	a := send(http.MethodGet, "")
	if withPassword && strings.Contains(a.body, `name="password"`) {
		return send(http.MethodPost, "password="+password)
	}
	return a
}
