// Adds to the stages of a migration what only a dry run checks: that no row is stranded
// (`key-check.ts`), and that the switch fits on the disk (`space-check.ts`). The same stages run in
// a child process and on the event loop.

import type { Versions } from '../../services/service/versions.ts';
import { Changes } from '../migration-changes.ts';
import type { Check, Stage } from '../migration-stages.ts';
import { type Span, stagesOf } from '../schema.ts';
import type { KeyCheck } from './key-check.ts';
import type { SpaceCheck } from './space-check.ts';

/** One dry run, which may take several attempts. */
export interface DryRunChecks {
  readonly versions: Versions;
  readonly span: Span;
  /** Undefined if the partition has all keys. */
  readonly keys: KeyCheck | undefined;
  /** Undefined for a temporary database. */
  readonly space: SpaceCheck | undefined;
}

/** The stages of one attempt. Call it before the attempt takes any space on the disk. */
export function dryRunStages(
  { versions, span, keys, space }: DryRunChecks,
  { isCopy }: { readonly isCopy: boolean },
): Stage[] {
  const stages = stagesOf(versions, { ...span, isDryRun: true });
  const first = space === undefined ? [] : [space.begin()];
  function* last(): Generator<Check> {
    yield* keys?.checksAfter(stages) ?? [];
    yield* space?.checksAfter(isCopy) ?? [];
  }
  return [checksOnly(() => first), ...stages, checksOnly(last)];
}

function checksOnly(checks: Stage['checks']): Stage {
  return { step: '', changes: new Changes([]), checks };
}
