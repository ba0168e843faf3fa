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

/**
 * Yields the bytes held after each step.
 *
 * @returns the captures. Without them, the bytes that have exceeded the budget, or 0 if that is not
 * the reason
 */
export function* captureSections(
  sections: readonly Section[],
  budgetBytes: number,
): Generator<number, CapturedState[] | number> {
  if (sections.some(({ store }) => store.adoptCapture === undefined)) return 0;
  const captures: Capture[] = [];
  const heldBytes = (): number => captures.reduce((sum, each) => sum + each.heldBytes, 0);
  try {
    for (const { value } of sections) {
      const capture = new Capture();
      captures.push(capture);
      for (const _ of capture.takeSteps(value)) {
        if (heldBytes() > budgetBytes) return heldBytes();
        yield heldBytes();
      }
    }
  } catch {
    // The state is not data, or a getter in it has thrown. The fallback will report where.
    return 0;
  }
  if (heldBytes() < capturedBytesMin) return 0;
  if (heldBytes() > budgetBytes) return heldBytes();
  yield heldBytes();
  return sections.flatMap(
    ({ store, value }, at) => store.adoptCapture?.(value, captures[at] as Capture) ?? [],
  );
}
