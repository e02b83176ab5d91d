//go:build unix

package backends

import (
	"fmt"
	"slices"
	"strings"
)

// Select returns the items whose names are in a list that is separated by commas or spaces,
// or all if the list is empty.
func Select[T any](items []T, name func(T) string, list string) ([]T, error) {
	if list == "" {
		return items, nil
	}
	var selected []T
	for want := range strings.FieldsSeq(strings.ReplaceAll(list, ",", " ")) {
		i := slices.IndexFunc(items, func(item T) bool { return name(item) == want })
		if i < 0 {
			return nil, fmt.Errorf("%q is none of %s", want, Names(items, name))
		}
		selected = append(selected, items[i])
	}
	return selected, nil
}

// Names returns the names of the items, separated by commas.
func Names[T any](items []T, name func(T) string) string {
	var names []string
	for _, item := range items {
		names = append(names, name(item))
	}
	return strings.Join(names, ", ")
}
