// Reads the time to which a backup is restored.

import { invalidOption } from '../base/errors.ts';
import { shownJson } from '../base/shown-json.ts';

/** Milliseconds since 1970. @throws INVALID_OPTION */
export function timeOf(text: string): number {
  const pattern = /^(\d{4}-\d\d-\d\d)[T ]\d\d:\d\d(?::\d\d(?:\.\d{1,3})?)?(?:Z|[+-]\d\d:\d\d)$/;
  const day = pattern.exec(text)?.[1] ?? '';
  const timeMs = Date.parse(text.replace(' ', 'T'));
  // `Date.parse` takes 30 February for a day in March.
  if (timeMs >= 0 && day !== '' && new Date(day).toISOString().startsWith(day)) return timeMs;
  throw invalidOption(
    'at',
    `is ${shownJson(text, 64)}; expected a time with its zone, such as 2026-12-26T14:03:00Z`,
  );
}
