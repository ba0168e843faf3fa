// The environment variable by which a team says what only it can know: that a build does not use a
// table, view or column (`BUILD:NAME`), or that an image is meant to lack a service (`SERVICE`).
// It is no option, because it must reach an image that was made before the need arose.

import { posixWord } from './shell-word.ts';

/** Its value is a list with commas. */
export const unusedVariable = 'KOMMANDER_UNUSED';

/** The items of a value. Files of variables may leave quotes and blanks in it. */
export function unusedItems(value = ''): string[] {
  return value.split(/[\s,"']+/).filter(Boolean);
}

/** The item which says that a build does not use the object of this name. */
export function unusedItem(build: string, name: string): string {
  return `${build}:${encodeURIComponent(name).replaceAll("'", '%27')}`;
}

/** The assignment that adds items to a value, as a shell takes it. */
export function unusedAssignment(value: string | undefined, added: readonly string[]): string {
  return `${unusedVariable}=${posixWord([...new Set([...unusedItems(value), ...added])].join())}`;
}
