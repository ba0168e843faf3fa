// Tells which migrations of a build a cluster has run already. Each branch of a project numbers its
// files by itself, so a backported migration has the same text under another name. The cluster
// keeps the name under which it has first run a migration.

import type { OfferedMigration } from '../../ports/builds.ts';

type Applied = Pick<OfferedMigration, 'name' | 'hash'>;

/**
 * For the name of each applied migration, the build's own, if it has one. That is the one with the
 * same name and text, or else the first with the same text, or else the one with the same name. No
 * migration counts twice, so a build may have one text twice, and a cluster then runs it twice.
 */
export function counterpartsOf<Own extends OfferedMigration>(
  applied: readonly Applied[],
  migrations: readonly Own[],
): Map<string, Own> {
  const counterparts = new Map<string, Own>();
  const free = new Map(migrations.map((each) => [each.name, each]));
  const searches = [
    (known: Applied) => [free.get(known.name)].find((own) => own && hasTextOf(own, known)),
    (known: Applied) => [...free.values()].find((own) => hasTextOf(own, known)),
    (known: Applied) => free.get(known.name),
  ];
  for (const search of searches)
    for (const known of applied) {
      const own = counterparts.has(known.name) ? undefined : search(known);
      if (own === undefined) continue;
      counterparts.set(known.name, own);
      free.delete(own.name);
    }
  return counterparts;
}

/** Whether a migration has the text of an applied one, or is a correction of that text. */
export function hasTextOf(own: OfferedMigration, { hash }: Pick<Applied, 'hash'>): boolean {
  return own.hash === hash || own.replaces?.includes(hash) === true;
}

/** The migrations of a build that are not among the applied ones, in the build's order. */
export function dueOf<Own extends OfferedMigration>(
  applied: readonly Applied[],
  migrations: readonly Own[],
): Own[] {
  const done = new Set(counterpartsOf(applied, migrations).values());
  return migrations.filter((each) => !done.has(each));
}
