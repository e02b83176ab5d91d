package crontab

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/output"
)

// hasUser asks the host once for each word, because that may take a request to a directory server.
func (p *parser) hasUser(word string) bool {
	found, asked := p.users[word]
	if !asked {
		found = p.Host.HasUser(word)
		p.users[word] = found
	}
	return found
}

// hasUserColumn reports whether what follows the time fields begins with a user, and cannot begin with a program.
func (p *parser) hasUserColumn(command string) bool {
	word, rest := cutWord(command)
	if !p.bareWord.MatchString(word) || isBuiltin(word) {
		return false
	}
	if p.User != "" && p.hasRelativePath() { // The program may be below that user's home.
		return false
	}
	isOnlyAUser := rest != "" && rest[0] != '-' && p.hasUser(word) && !p.Host.HasProgram(word, p.values["PATH"])
	isRootOfASystemFile := word == "root" && p.User == ""
	return isRootOfASystemFile || isOnlyAUser
}

// hasRelativePath reports whether the file's PATH has a directory that depends on where a job runs.
func (p *parser) hasRelativePath() bool {
	return slices.ContainsFunc(filepath.SplitList(p.values["PATH"]), func(dir string) bool { return !filepath.IsAbs(dir) })
}

// foundUserColumn reports whether the lines that were read show a column of users. A user's own file normally has none,
// so there all lines must show it. One stray line then does not stop the others.
func (p *parser) foundUserColumn() bool {
	if p.User != "" && p.plainLine != 0 {
		return false
	}
	return p.userLine != 0
}

// cutUser returns the user of a line of a system crontab, and its command.
func (p *parser) cutUser(text string) (user, command string, err error) {
	user, command = cutWord(text)
	if !p.bareWord.MatchString(user) || isBuiltin(user) || command == "" || strings.ContainsAny(command[:1], "#%-") {
		if p.User != "" {
			return "", "", errors.New("a job needs a user and then a command; if this file has no column of users, leave out --system")
		}
		return "", "", errors.New("this file has a column of users, so a job needs a user and then a command")
	}
	if p.User != "" && user != p.User {
		return "", "", fmt.Errorf("this is the crontab of %s, so a line cannot run as %s; move the line, without that word, to that user's file, "+
			"or, if a program is meant, write its path and leave out --system", output.QuoteName(p.User), output.QuoteName(user))
	}
	return user, command, nil
}

// checkProgram warns of a first word that may not be meant as a program.
func (p *parser) checkProgram(command string) {
	word, rest := cutWord(command)
	if !p.bareWord.MatchString(word) || isBuiltin(word) {
		return
	}
	mayBeColumn := !p.System && rest != "" && rest[0] != '-'
	mayBeUser := mayBeColumn && p.User == ""
	switch isProgram := p.Host.HasProgram(word, p.values["PATH"]); {
	case !p.System && p.User != "" && p.hasUserColumn(command):
		p.warn("%s is a user and is not in PATH, so this line will fail; remove that word to run the line as %s", output.QuoteName(word), output.QuoteName(p.User))
	case mayBeColumn && word == p.User && isProgram:
		p.warn("%s is taken for the program; if the user is meant, remove that word", output.QuoteName(word))
	case mayBeUser && p.hasUser(word):
		p.warn("%s is taken for the program; if the user is meant, give --system", output.QuoteName(word))
	case mayBeUser && !isProgram:
		p.warn("%s is not in PATH; if it is a user, give --system", output.QuoteName(word))
	case !isProgram:
		p.warn("%s is not in PATH", output.QuoteName(word))
	}
}

// parseWithUsers reads a file that seems to have a column of users. A user such as backup may also be a program that is missing.
func parseWithUsers(text string, opts Options, userLine int) (*File, error) {
	opts.System = true
	file, err := Parse(text, opts)
	if err != nil {
		return nil, errors.Join(err, atLine(userLine, errors.New("this command begins with the name of a user, so all jobs were read with one")))
	}
	if !slices.ContainsFunc(file.Jobs, func(job Job) bool { return job.User == "root" }) {
		first := file.Jobs[0]
		advice := "give --system to confirm that"
		if opts.User != "" { // The flag would also apply to the files of other users.
			advice = "remove that word from each line"
		}
		file.Warnings = append(file.Warnings, atLine(first.Line, fmt.Errorf("%s is taken for a user; %s, or write the path of a program", output.QuoteName(first.User), advice)))
	}
	return file, nil
}
