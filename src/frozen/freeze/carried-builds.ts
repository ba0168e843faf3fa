// Retention for `kommander freeze`: decides which builds (bundled versions of a service) stay in
// the service's folder, which is deployed with the application. A node stores every build that it
// was deployed with, so earlier builds in the folder serve only a node with an empty disk, and a
// restore. A build also stays while a migration of another build needs its code (`pinnedBy`).
//
// The folder's head, an item of `builds.json`, names the `current` build, the `earlier` ones, and
// the `first` (which a cluster is assumed to run if it has recorded none). `heads` are the heads
// that were in the file before this freeze: several after a Git merge. `record` lists the numbered
// versions, the format before builds. `committedBuild` recovers a dropped build from the history of
// Git.

import { type Build, type Head, pinnedBy } from '../builds/format.ts';
import type { Contents, FolderContents } from './folder.ts';
import { committedBuild } from './history.ts';
import { refusal, shown } from './refusal.ts';
import type { Service } from './services.ts';

/** The earlier builds that a new one leaves in the folder. */
const earlierMax = 4;

/**
 * The folder with this head and its current build, the latest earlier builds, and those that the
 * migrations need.
 *
 * @throws INVALID_ARGUMENT
 */
export function contentsAfterFreeze(
  service: Service,
  {
    head,
    build,
    builds,
    record,
    heads,
  }: FolderContents & { readonly head: Head; readonly build: Build },
): Contents {
  const availableBuilds = new Map(builds).set(build.id, build);
  const earlierIds = head.earlier.filter((id) => id !== build.id && availableBuilds.has(id));
  // Trim the list only for a new build, so that one added with `--keep` stays until the next edit.
  const isNew = heads.length !== 1 || heads[0]?.current !== build.id;
  const earlier = [...new Set(earlierIds)].slice(0, isNew ? earlierMax : undefined);
  return withBuilds(service, { record, head: { ...head, earlier }, builds: availableBuilds });
}

/**
 * For `--keep`: the folder's contents with this build as the latest of its earlier ones.
 *
 * @returns undefined if the folder has never had the build
 * @throws INVALID_ARGUMENT
 */
export function contentsWithKeptBuild(
  service: Service,
  contents: Contents,
  id: string,
): Contents | undefined {
  const { head } = contents;
  const build = contents.builds.get(id) ?? committedBuild(service.folder, id);
  if (head === undefined || build === undefined) return undefined;
  if (id === head.current) return contents;
  const earlier = [id, ...head.earlier.filter((each) => each !== id)];
  const builds = new Map(contents.builds).set(id, build);
  return withBuilds(service, { ...contents, head: { ...head, earlier }, builds });
}

/** What a cluster and its backup need of a service. */
export interface Needs {
  /** The oldest version. */
  readonly version: number;
  /** By ascending version. */
  readonly builds: readonly string[];
}

/** The folder with exactly the builds that a cluster needs, as far as it or Git still has them. */
export function prunedContents(service: Service, contents: Contents, needs: Needs): Contents {
  const { record, head, builds } = contents;
  // Without a head, the last numbered version is the current code, so it always stays.
  const versions = record?.versions.filter(
    ({ number }, at, all) =>
      number >= needs.version || (head === undefined && at === all.length - 1),
  );
  const prunedRecord = record && versions?.length ? { ...record, versions } : undefined;
  if (head === undefined) return { ...contents, record: prunedRecord };
  const firstNumber = builds.get(head.first ?? '')?.version ?? 1;
  const neededFirstId = needs.version <= firstNumber ? head.first : undefined;
  const neededBuilds = needs.builds.flatMap(
    (id) => builds.get(id) ?? committedBuild(service.folder, id) ?? [],
  );
  const earlier = [...new Set(neededBuilds.map(({ id }) => id).reverse())].filter(
    (id) => id !== head.current,
  );
  const availableBuilds = new Map([
    ...builds,
    ...neededBuilds.map((build) => [build.id, build] as const),
  ]);
  return withBuilds(service, {
    record: prunedRecord,
    head: { ...head, earlier, first: neededFirstId },
    builds: availableBuilds,
  });
}

/** Leaves only the builds that the head names, and those that their migrations need. */
function withBuilds(service: Service, contents: Contents & { readonly head: Head }): Contents {
  const { current, earlier, first } = contents.head;
  const builds = new Map<string, Build>();
  const take = (id: string): Build => {
    // After a Git merge, one branch may have dropped what the other needs.
    const build = contents.builds.get(id) ?? committedBuild(service.folder, id);
    if (build === undefined)
      throw refusal(
        `${shown(service.folder)} lacks build ${id}; restore it from your version control`,
      );
    builds.set(id, build);
    return build;
  };
  for (const id of [current, ...earlier, first ?? current])
    for (const pinned of pinnedBy(take(id))) take(pinned);
  return { ...contents, builds };
}
