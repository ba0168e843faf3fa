// For replaying a backup (`replay.ts`): gives the deployed service (`from`) and the new one (`to`)
// the version numbers that their builds (bundled code) have, or would get, in the cluster of the
// backup.

import { assert } from '../../base/assert.ts';
import { invalidOption } from '../../base/errors.ts';
import { historyOf, nextBuilds } from '../../cluster/builds.ts';
import type { BuildNews } from '../../ports/builds.ts';
import type { AnyDefinition } from '../../services/definition.ts';
import { type Builds, type Versions, versionsOf } from '../../services/service/versions.ts';
import type { BackupCheck } from './traffic.ts';

/** The validation that is possible before the backup is read. @throws INVALID_OPTION */
export function checkWithoutBuilds(check: BackupCheck): void {
  const from = versionsOf(check.from.definition as AnyDefinition);
  const to = versionsOf(check.to.definition as AnyDefinition);
  if ((from.builds ?? to.builds) === undefined) checkFollows(from, to);
}

/** @throws INVALID_OPTION; an `Error` if the build of `to` cannot work on the state */
export function replayedVersions(
  check: BackupCheck,
  news: BuildNews,
): { readonly from: Versions; readonly to: Versions } {
  // Like a node, `to` finds the deployed build in the store, whether or not its folder carries it.
  const store = new Map<string, string>();
  const loadVersions = (option: 'from' | 'to'): Versions => {
    const declared = versionsOf(check[option].definition as AnyDefinition);
    const versions = declared.builds?.on({ runsSource: option === 'to', store }) ?? declared;
    versions.builds?.hear(news);
    return versions;
  };
  const from = loadVersions('from');
  const { build, lastBuild } = from.builds?.facts() ?? {};
  if (build !== lastBuild)
    throw invalidOption(
      'from',
      `has build ${build}, but the backup ends with ${lastBuild ? `build ${lastBuild}` : 'code that was not frozen'}; give the service of that checkout, or as backup.at a time when this build ran`,
    );
  const to = loadVersions('to');
  checkFollows(from, to);
  assignVersionNumber(to.builds, news);
  return { from, to };
}

function checkFollows({ newest: { number } }: Versions, to: Versions): void {
  if (number < to.oldest.number || number > to.newest.number)
    throw invalidOption('to', `lacks version ${number}; give it that as previous`);
}

/** Numbers the new build, as partition 0 would before the replicas switch to it. */
function assignVersionNumber(
  builds: Builds | undefined,
  { space, history: first }: BuildNews,
): void {
  const { problem, adoption, proposal } = builds?.facts() ?? {};
  if (problem !== undefined) throw new Error(`the check has failed at the start: to ${problem}`);
  const next = adoption ?? proposal;
  if (builds === undefined || next === undefined) return;
  const before = first && { numberedCount: 0, histories: [first] };
  const after = nextBuilds(before, { kind: 'numberBuild', space, proposal: next });
  assert(typeof after === 'object', 'a proposal fits the history that it was made from');
  const news = { space, history: historyOf(after, space) };
  builds.hear(news);
  if (adoption !== undefined) assignVersionNumber(builds, news);
}
