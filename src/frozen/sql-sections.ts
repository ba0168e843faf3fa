// Strips the "down" sections, which undo a migration, from its SQL file. Many tools keep both
// directions in one file, divided by comments, which SQLite would ignore, and so run both.

/** What a file leaves to run. */
export interface UpSection {
  /** The very text of the file, if that has no down section. */
  readonly sql: string;
  /** Why the file is ambiguous. The text follows the file's name in a message. */
  readonly problem?: string;
}

/**
 * A line comment; or a block comment or quoted text, in which `--` starts no comment; or one
 * character.
 */
const sqlToken = /(--[^\n]*)|\/\*.*?(?:\*\/|$)|'[^']*'|"[^"]*"|`[^`]*`|\[[^\]]*\]|\S/gs;

/** dbmate, goose and sql-migrate, which allow options after the word, and then Play. */
const toolMarker = /^(?:migrate ?: ?|\+ ?goose |\+ ?migrate |!)(up|down)s?\b/;
/** node-sqlite and node-pg-migrate. */
const plainMarker = /^(up|down)(?: migration)?$/;
/** tern and MyBatis. */
const otherDownMarkers = ['create above / drop below', '@undo'];
/** A heading that people write above statements that undo, but also above others. */
const ambiguousMarker =
  /^(?:(?:down|downgrade|undo|rollback|revert)(?: migration| script| section| sql)?(?:$| ?[:(-])|\S+[:.]down$)/;

export function upSectionOf(text: string): UpSection {
  const sections: string[] = [];
  /** Where the current up section begins; undefined within a down section. */
  let start: number | undefined = 0;
  let parenthesisDepth = 0;
  let ambiguousHeading: string | undefined;
  for (const { 0: token, 1: comment, index } of text.matchAll(sqlToken)) {
    if (comment === undefined) {
      if (ambiguousHeading !== undefined && !token.startsWith('/*'))
        return ambiguousSection(text, ambiguousHeading);
      if (token === '(') parenthesisDepth++;
      if (token === ')' || token === ';')
        parenthesisDepth = token === ';' ? 0 : parenthesisDepth - 1;
      continue;
    }
    const words = wordsOf(comment);
    // A comment on a column, or at the end of a line of SQL, is no heading.
    const isHeading =
      parenthesisDepth === 0 && /^\s*$/.test(text.slice(lineStart(text, index), index));
    const direction = toolMarker.exec(words)?.[1] ?? (isHeading ? directionOf(words) : undefined);
    if (direction !== undefined) ambiguousHeading = undefined;
    if (direction === 'up') start ??= index;
    else if (start === undefined) continue;
    else if (direction === 'down') {
      sections.push(text.slice(start, index));
      start = undefined;
    } else if (isHeading && ambiguousMarker.test(words)) ambiguousHeading = comment.trim();
  }
  if (start !== undefined) sections.push(text.slice(start));
  return { sql: sections.join(';\n') };
}

/** In lower case, and without the signs that decorate a heading. */
function wordsOf(comment: string): string {
  const words = comment.toLowerCase().replace(/\s+/g, ' ');
  return words.replace(/^[-=*#/ ]+/, '').replace(/(?<![-=*#/: ])[-=*#/: ]+$/, '');
}

function lineStart(text: string, index: number): number {
  return text.lastIndexOf('\n', index) + 1;
}

function directionOf(words: string): string | undefined {
  return otherDownMarkers.includes(words) ? 'down' : plainMarker.exec(words)?.[1];
}

function ambiguousSection(sql: string, comment: string): UpSection {
  const problem = `has statements below "${comment}". If they undo the migration, make that line "-- Down"; otherwise reword it`;
  return { sql, problem };
}
