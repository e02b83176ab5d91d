//go:build unix

package mutants

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
)

// writeOverlay writes sources, keyed by the absolute paths of the files that they replace,
// into tmp. It also writes the list of them for the go command's -overlay flag, and
// returns the path of that list. The original files are not touched.
func writeOverlay(tmp string, sources map[string][]byte) (string, error) {
	replace := make(map[string]string)
	for _, path := range slices.Sorted(maps.Keys(sources)) {
		file := filepath.Join(tmp, fmt.Sprint(len(replace))+filepath.Ext(path))
		replace[path] = file
		if err := os.WriteFile(file, sources[path], 0o600); err != nil {
			return "", err
		}
	}
	list, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return "", err
	}
	overlay := filepath.Join(tmp, "overlay.json")
	return overlay, os.WriteFile(overlay, list, 0o600)
}
