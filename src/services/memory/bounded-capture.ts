// Takes a quick copy (a capture) of the sections of an in-memory state, within a memory budget, so
// that commands continue while its snapshot or digest is computed. If that is not possible, the
// state itself is read, and commands wait.

import type { CapturedState, StateStore } from '../state/state-store.ts';
import { Capture } from '../table/capture.ts';

/** A smaller state is written in a few milliseconds, so its capture is dropped. */
const capturedBytesMin = 262_144;

export interface Section {
  readonly store: StateStore<object>;
  readonly value: object;
}

/** Yields the bytes held after each step. @returns undefined if the sections are not captured */
export function* captureSections(
  sections: readonly Section[],
  budgetBytes: number,
): Generator<number, CapturedState[] | undefined> {
  if (sections.some(({ store }) => store.adoptCapture === undefined)) return undefined;
  const captures: Capture[] = [];
  const heldBytes = (): number => captures.reduce((sum, each) => sum + each.heldBytes, 0);
  try {
    for (const { value } of sections) {
      const capture = new Capture();
      captures.push(capture);
      for (const _ of capture.takeSteps(value)) {
        if (heldBytes() > budgetBytes) return undefined;
        yield heldBytes();
      }
    }
  } catch {
    // The state is not data, or a getter in it has thrown. The fallback will report where.
    return undefined;
  }
  if (heldBytes() < capturedBytesMin || heldBytes() > budgetBytes) return undefined;
  yield heldBytes();
  return sections.flatMap(
    ({ store, value }, at) => store.adoptCapture?.(value, captures[at] as Capture) ?? [],
  );
}
