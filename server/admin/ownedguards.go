package admin

func (s *Service) checkOwnedGuards(*evaluation) error { return nil }
