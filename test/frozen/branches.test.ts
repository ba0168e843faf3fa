// Releases from the branches of a generated project follow each other on one history. A node takes
// each that the oracle finds harmless, and none that it finds harmful.
// Slow: none of its cases is quick.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { sqlOfFiles } from '../../src/base/migration-files.ts';
import { seededRandom } from '../../src/base/random.ts';
import { risksOf } from '../../src/sqlite/schema-compatibility.ts';
import {
  earlyVerdictOf,
  type SqlFile,
  trueOfferIn,
  usageOf,
  verdictOf,
} from '../simulation/models/branches/oracle.ts';
import {
  firstRelease,
  migrationsOf,
  Project,
  type Release,
} from '../simulation/models/branches/project.ts';
import { TestBuilds } from '../support/builds.ts';
import { seedsOf } from '../support/test-size.ts';
import { History } from './history.ts';

/** @returns what has become of each deployment */
function outcomesOf(seed: number): string[] {
  const project = new Project(seededRandom(seed));
  const builds = new TestBuilds();
  const history = new History();
  const releases = new Map<string, Release>();
  let ran: SqlFile[] = [];
  let running = firstRelease;
  const refusalOf = (release: Release, isEarly: boolean): string | undefined => {
    const migrations = migrationsOf(release);
    const title = `release ${project.releases.indexOf(release)}`;
    const build = builds.add(
      title,
      { commands: {} },
      migrations,
      usageOf(release).statements.join('; '),
    );
    releases.set(build, release);
    for (let unused = ''; ;) {
      const refusal = isEarly
        ? history.migrate({ migrations, keys: [], build, unused })
        : history.deploy(builds.image(build), unused);
      const offer = refusal && trueOfferIn(refusal, (id) => releases.get(id) ?? []);
      if (offer === undefined) return refusal;
      assert.notEqual(offer, unused, refusal);
      unused = offer;
    }
  };
  return Array.from({ length: 14 }, (_, at) => {
    const release = at === 0 ? firstRelease : project.next(running);
    const isEarly = at % 4 === 3;
    const { harm, isHarmless, due, risk } = isEarly
      ? earlyVerdictOf(ran, { own: release, running })
      : verdictOf(ran, release);
    const refusal = refusalOf(release, isEarly);
    const shown = (files: Release): string => files.map((it) => `${it.name}: ${it.sql}`).join('\n');
    const what = `seed ${seed}: ${harm ?? refusal}\nafter\n${shown(ran)}\ncomes\n${shown(release)}`;
    assert.ok(refusal === undefined ? harm === undefined : !isHarmless, what);
    if (refusal !== undefined) return refusal;
    if (risk !== undefined) {
      const risks = risksOf({ expected: sqlOfFiles(ran), present: sqlOfFiles([...ran, ...due]) });
      assert.match(risks.join(), /NULL in|default of/, `${risk}, ${what}`);
    }
    [ran, running] = [[...ran, ...due], isEarly ? running : release];
    assert.equal(history.recorded?.migrations.length, ran.length, what);
    const isRenamed = release.some(({ name }) => !ran.some((each) => each.name === name));
    if (risk !== undefined) return 'warned';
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
    /^warned/m,
  ])
    assert.match(outcomes, expected);
});
