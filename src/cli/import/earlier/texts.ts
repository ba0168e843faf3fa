// How the first marks of imports have counted and identified the rows of a file. Partitions keep
// those marks, and a file that they cover must not be inserted again. A mark does not say how it
// was counted, so `surveyOf` tries this way if the present one matches none.

import { unguardedText } from '../../text/rows.ts';
import { type Field, type FileRecord, isBlank } from '../fields.ts';

/**
 * The strings by which the first marks identify a record; undefined if they leave it out. They
 * ignore all blank lines, except in Kommander's own CSV, and know neither `--null` nor escapes.
 */
export function formerTextsOf({ fields, dialect }: FileRecord): readonly string[] | undefined {
  const asWritten = fields.map(
    (field): Field => (field.written === undefined ? field : { kind: 'bare', text: field.written }),
  );
  if (!dialect.mayBeGuarded && fields.length > 0 && isBlank(asWritten)) return undefined;
  return asWritten.map(({ kind, text }) =>
    dialect.mayBeGuarded && kind === 'quoted' ? unguardedText(text) : text,
  );
}
