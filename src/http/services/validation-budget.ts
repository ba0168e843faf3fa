// Bounds the memory that schemas take for the inputs of callers. A schema makes an issue of each
// missing field of each item, so three bytes of input can become many kilobytes. Standard Schema
// cannot be told to stop early, and a limit of items would refuse valid inputs. So the run on a
// wide input ends once the heap has grown by too much, or it has too many issues
// (`schema-stops.ts`).

import { KommanderError } from '../../base/errors.ts';
import { isThenable } from '../../base/thenables.ts';
import { parsedInput } from '../../node-services/calls/service-access.ts';
import { collectNow } from '../../ports/collections.ts';
import { heapUse, ownHeapLimit } from '../../ports/process-limits.ts';
import type { Parsed } from '../../services/commands/schema.ts';
import { issuesText } from '../../services/commands/verdict.ts';
import { refusedArgument } from '../../services/service/calls.ts';
import { systemClock } from '../../time/system-clock.ts';
import { isConvertible } from './plain-input.ts';
import { runStoppably, type SchemaRun } from './schema-stops.ts';

type Operation = Parameters<typeof parsedInput>[0];

const heapBytes = ownHeapLimit();
/** So few values cannot fill the heap, even if each has a hundred issues. */
export const wideValuesMin: number = heapBytes / 262_144;
const stepsPerCheck = 64;
/** On a large heap, issues would block the node for seconds before they exhaust the budget. */
export const issuesMax = 10_000;

/** One request may have many narrow inputs, whose asynchronous schemas all run at once. */
let turn: { valueCount: number; isSpent: (() => boolean) | undefined } | undefined;

/**
 * As `parsedInput`, for an input that `decodeInput` has made.
 * @throws INVALID_ARGUMENT, QUEUE_FULL
 */
export function parsedWithinBudget(operation: Operation, input: unknown): Parsed | Promise<Parsed> {
  const valueCount = countValues(input);
  if (turn?.isSpent?.()) throw lackOfMemory();
  const parsing = (valueCount < wideValuesMin ? parsedInput : parsedWatched)(operation, input);
  if (isThenable(parsing)) {
    if (turn === undefined) systemClock.defer(() => (turn = undefined));
    turn ??= { valueCount: 0, isSpent: undefined };
    turn.valueCount += valueCount;
    if (turn.valueCount >= wideValuesMin) turn.isSpent ??= newBudget();
  }
  return parsing;
}

/** Returns whether the heap has since grown by too much. Libraries copy their issues at the end. */
function newBudget(share = 1 / 8): () => boolean {
  let baseBytes = heapUse().usedBytes;
  let isSpent = false;
  const isExceeded = (factor: number): boolean => {
    const { usedBytes } = heapUse();
    baseBytes = Math.min(baseBytes, usedBytes);
    return (
      usedBytes - baseBytes > factor * Math.max((heapBytes - baseBytes) * share, heapBytes / 32)
    );
  };
  return () => {
    // Without a margin, collections would follow each other ever faster near the limit.
    if (isSpent || !isExceeded(1.5)) return isSpent;
    collectNow('young');
    isSpent = isExceeded(1);
    return isSpent;
  };
}

function parsedWatched(operation: Operation, input: unknown): Parsed | Promise<Parsed> {
  const schema = operation.options?.input;
  // Asynchronous Valibot needs kilobytes for each valid item, and copies no issues.
  const isSpent = newBudget(schema && Reflect.get(schema, 'async') === true ? 1 / 3 : undefined);
  let [stepCount, isStopped] = [0, false];
  const run: SchemaRun = {
    mustStop(issueCount = 0) {
      isStopped ||= issueCount > issuesMax;
      isStopped ||= ++stepCount % stepsPerCheck === 0 && isSpent();
      return isStopped;
    },
  };
  function accept(parsed: Parsed): Parsed {
    if (isStopped) throw lackOfMemory();
    return parsed;
  }
  function refuse(error: unknown): never {
    if (!isStopped) throw error;
    const { issues = run.issues } = Object((error as Error).cause) as SchemaRun;
    // Plain JSON has strings for dates, which are converted only if all their issues are known.
    const wrong = issues?.filter((issue) => !isConvertible(input, issue));
    throw wrong?.length ? refusedArgument('input', new Error(issuesText(wrong))) : lackOfMemory();
  }
  try {
    const parsing = runStoppably(schema, run, () => parsedInput(operation, input));
    return isThenable(parsing) ? parsing.then(accept, refuse) : accept(parsing);
  } catch (error) {
    return refuse(error);
  }
}

function lackOfMemory(): KommanderError {
  const message = `validation takes too much of the node's heap; try again, send fewer items, or give the node a larger heap`;
  return new KommanderError(message, { code: 'QUEUE_FULL' });
}

/** `decodeInput` has bounded depth and repetitions. */
function countValues(value: unknown): number {
  if (typeof value !== 'object' || value === null || ArrayBuffer.isView(value)) return 1;
  const items = Symbol.iterator in value ? (value as Iterable<unknown>) : Object.values(value);
  let count = 1;
  for (const item of items) {
    count += countValues(item);
    if (count >= wideValuesMin) break;
  }
  return count;
}
