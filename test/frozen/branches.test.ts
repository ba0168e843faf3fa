// Releases from the branches of a generated project follow each other on one history. A node takes
// each that the oracle finds harmless, and none that it finds harmful.
// Slow: none of its cases is quick.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { seededRandom } from '../../src/base/random.ts';
import { nextBuilds } from '../../src/cluster/builds.ts';
import type { BuildHistory } from '../../src/ports/builds.ts';
import type { AnyDefinition } from '../../src/services/definition.ts';
import { versionsOf } from '../../src/services/service/versions.ts';
import { type SqlFile, verdictOf } from '../simulation/models/branches/oracle.ts';
import {
  firstRelease,
  migrationsOf,
  Project,
  type Release,
} from '../simulation/models/branches/project.ts';
import { TestBuilds } from '../support/builds.ts';
import { seedsOf } from '../support/test-size.ts';

/** @returns what has become of each deployment */
function outcomesOf(seed: number): string[] {
  const project = new Project(seededRandom(seed));
  const builds = new TestBuilds();
  const store = new Map<string, string>();
  let history: BuildHistory | undefined;
  let ran: SqlFile[] = [];
  let running = firstRelease;
  const refusalOf = (release: Release, title: string): string | undefined => {
    const image = builds.image(builds.add(title, { commands: {} }, migrationsOf(release)));
    const declared = versionsOf(image.definition as object as AnyDefinition).builds;
    const onNode = declared?.on({ runsSource: false, store }).builds ?? assert.fail();
    onNode.hear({ space: 0, history });
    const { problem, proposal } = onNode.facts();
    if (problem !== undefined) return problem;
    const before = history && { numberedCount: 0, histories: [history] };
    const command = { kind: 'numberBuild', space: 0, proposal: proposal ?? assert.fail() } as const;
    const after = nextBuilds(before, command);
    history = typeof after === 'object' ? after.histories[0] : assert.fail(after);
    return undefined;
  };
  return Array.from({ length: 14 }, (_, at) => {
    const release = at === 0 ? firstRelease : project.next(running);
    const { harm, isHarmless, due } = verdictOf(ran, release);
    const refusal = refusalOf(release, `release ${at}`);
    const shown = (files: Release): string => files.map((it) => `${it.name}: ${it.sql}`).join('\n');
    const what = `seed ${seed}: ${harm ?? refusal}\nafter\n${shown(ran)}\ncomes\n${shown(release)}`;
    assert.ok(refusal === undefined ? harm === undefined : !isHarmless, what);
    if (refusal !== undefined) return refusal;
    [ran, running] = [[...ran, ...due], release];
    assert.equal(history?.migrations.length, ran.length, what);
    const isRenamed = release.some(({ name }) => !ran.some((each) => each.name === name));
    return isRenamed ? 'backported' : 'switched';
  });
}

test('a build takes over unless the cluster would lack, lose or misplace something', () => {
  const outcomes = seedsOf(40, 1_000).flatMap(outcomesOf).join('\n');
  for (const expected of [
    /^backported/m,
    /would delete the column t\d+\.c\d+ with its values/,
    /would remove the index/,
    /would remove the trigger/,
    /would remove DEFAULT/,
    /copies values by position/,
    /it needs the index/,
  ])
    assert.match(outcomes, expected);
});
