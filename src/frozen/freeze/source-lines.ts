// Reduces a source map to what a stack needs: for each line of a bundle that comes from one of the
// application's own files, that file and its line.

import { SourceMap, type SourceMapPayload } from 'node:module';
import type { SourceLines } from '../builds/format.ts';

/** @param ownFiles as the map names them */
export function placesOf(text: string, map: string, ownFiles: readonly string[]): SourceLines {
  const found = new SourceMap(JSON.parse(map) as SourceMapPayload);
  const files: string[] = [];
  const lines: number[] = [];
  for (const [at, line] of text.split('\n').entries()) {
    const entry = found.findEntry(at, Math.max(0, line.search(/\S/)));
    if (!('originalSource' in entry) || entry.generatedLine !== at) continue;
    const file = decodeURIComponent(entry.originalSource);
    if (!ownFiles.includes(file)) continue;
    if (!files.includes(file)) files.push(file);
    lines.push(at + 1, files.indexOf(file), entry.originalLine + 1);
  }
  return { files, lines };
}
