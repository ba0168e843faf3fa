// V8 keeps the text of every module in the heap, with two bytes for each character if one needs
// them. So the package's modules lose their comments, are indented by tabs, and escape what is not
// ASCII. The compiler's `removeComments` would also remove the hints for bundlers, and the types'
// comments. Source maps lead back to the commented TypeScript.
//
// This saves a sixth of the heap: after one write and a collection, a process with a node uses
// 18.9 MB instead of 22.7 MB. `test/package/package.test.ts` checks that no code is changed.

/** Stands for a removed line, so that the others keep their numbers for the map. */
const removed = '\0';

/**
 * @param {string} text a module as the compiler wrote it
 * @param {string} source the name of its source, which the reader of a joined file needs
 * @returns {{ code: string, mappings: import('rollup').SourceMapSegment[][] }}
 */
export function compacted(text, source) {
  const blank = (/** @type {string} */ lines) => lines.replaceAll(/[^\n]*\n/g, `${removed}\n`);
  const undocumented = text.replaceAll(/^ *\/\*\*[\s\S]*?\*\/\n/gm, blank);
  const uncommented = undocumented.replaceAll(/^ *\/\/.*\n/gm, blank);
  // The lines within a template must stay as they are.
  const hasLongTemplate = uncommented.split('\n').some((line) => line.split('`').length % 2 === 0);
  const lines = (hasLongTemplate ? undocumented.replace(/^(?:\/\/.*\n)+/, blank) : uncommented)
    .split('\n')
    .flatMap((line, at) => (line === removed ? [] : compactedLine(line, at, hasLongTemplate)));
  // Rollup would remove a comment that stands before an import.
  const bodyAt = lines.findIndex(({ code }) => !/^(?:#!|import .*;$)/.test(code));
  lines.splice(bodyAt, 0, { code: `// ${source}`, segments: [] });
  return {
    code: lines.map(({ code }) => code).join('\n'),
    mappings: lines.map(({ segments }) => segments),
  };
}

/**
 * @param {string} line
 * @param {number} number from 0
 * @param {boolean} keepsIndentation
 */
function compactedLine(line, number, keepsIndentation) {
  const tabs = (/** @type {string} */ spaces) => '\t'.repeat(spaces.length / 4);
  const indented = keepsIndentation ? line : line.replace(/^(?: {4})+/, tabs);
  let shift = indented.length - line.length;
  /** @type {import('rollup').SourceMapSegment[]} */
  const segments = [];
  for (const { 0: token, index } of line.matchAll(/[\w$]+|[\x80-\uffff]/g)) {
    segments.push([index + shift, 0, number, index]);
    if (token >= '\x80') shift += escaped(token).length - 1;
  }
  return { code: indented.replaceAll(/[\x80-\uffff]/g, escaped), segments };
}

/** @param {string} unit */
function escaped(unit) {
  return `\\u${unit.charCodeAt(0).toString(16).padStart(4, '0')}`;
}
