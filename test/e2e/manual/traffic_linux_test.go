package manual

func trafficPages() []page {
	return []page{}
}
