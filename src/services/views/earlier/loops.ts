// A version of a `keyed` service that ran before the step `transact` may go on reading its Maps as
// a whole, because its stored timers and messages must still find code that works. A loop gives it
// the records of other keys, so this checks at the commit that it has changed none of them.

import { isObject } from '../../../base/plain-object.ts';
import { keyedMapsIn } from '../../data/keyed-maps.ts';
import type { Call } from '../call.ts';
import { replaceCells } from '../cells.ts';
import { isOwnKey, otherEntry } from '../rules.ts';
import { changedValuesOf } from '../saved-values.ts';
import { writtenObjectsOf } from '../undo-log.ts';

/** It takes as long as a walk of the state, if the command has written to a record. */
export function checkOtherEntries(call: Call): void {
  const all = [...writtenObjectsOf(call), ...changedValuesOf(call), ...(call.drafts?.keys() ?? [])];
  const written = new Set(all.filter((raw) => raw !== call.state && !call.isKeyed(raw)));
  if (written.size === 0) return;
  const seen = new Set<unknown>();
  for (const map of keyedMapsIn(call.state))
    for (const [key, value] of map) {
      const pending: object[] = [];
      const visit = (cell: unknown): unknown => {
        if (isObject(cell) && seen.size < seen.add(cell).size) pending.push(cell);
        return cell;
      };
      if (!isOwnKey(key)) visit(value);
      for (const object of pending) {
        if (written.has(object)) throw otherEntry(key);
        replaceCells(object, visit);
      }
    }
}
