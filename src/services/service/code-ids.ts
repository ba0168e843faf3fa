// Detects that a node has other code than the code that made a state. Two branches can freeze
// (bundle with `kommander freeze`) different code under the same version number. So the partition's
// metadata (`header`) records the id of that code, and a replica with other code refuses to
// continue.

import { UntypedKommanderError } from '../../base/errors.ts';
import { codeIdsMax } from '../../ports/service-steps.ts';
import type { Header } from './header.ts';
import { findVersion, missingVersionError, startOverAdvice, type Versions } from './versions.ts';

/**
 * Records the id of the state's version. Called after every entry, so that a replica that has
 * stopped in the middle of a migration ends up with the same header as the others.
 */
export function recordCodeId(versions: Versions, header: Header): void {
  const { version } = header;
  if (header.code?.version === version) return;
  const id = idAt(versions, version);
  if (id !== undefined) header.code = { version, id };
}

/**
 * Checks that this node has the code that made the state. Called when a state is read. Unlike the
 * error of `versionAt`, this one deliberately has no version in its details, which makes the node's
 * start fail. So a wrong rolling deployment stops at its first node. A definition that was never
 * frozen is not checked.
 *
 * @throws APPLY_FAILED
 */
export function checkCode(versions: Versions, header: Header): void {
  if (versions.newest.definition._code === undefined || header.version === 0) return;
  const problem = (versions.builds ? buildProblemOf : problemOf)(versions, header);
  if (problem !== undefined)
    throw new UntypedKommanderError(`${problem}. ${startOverAdvice}`, { code: 'APPLY_FAILED' });
}

function buildProblemOf(versions: Versions, { version, code }: Header): string | undefined {
  const isNumbered = version <= (versions.builds?.lastNumber ?? 0);
  if (!isNumbered || findVersion(versions, version) === undefined)
    return missingVersionError(versions, version).message;
  return code?.version === version ? otherCodeOf(versions, code) : undefined;
}

function problemOf(versions: Versions, { version, code }: Header): string | undefined {
  const { oldest, newest } = versions;
  if (version > newest.number)
    return `the state is in version ${version}, but the frozen versions end at ${newest.number}. Nothing is lost: deploy the newer code. To undo a deployment, keep its folder of versions, put the earlier source back, and freeze that as a new version`;
  if (version < oldest.number)
    return `the state is in version ${version}, but the frozen versions begin at ${oldest.number}. Nothing is lost: first deploy a commit that still has that version`;
  return code && otherCodeOf(versions, code);
}

function otherCodeOf(versions: Versions, code: NonNullable<Header['code']>): string | undefined {
  const localId = idAt(versions, code.version);
  if (localId === undefined || localId === code.id) return undefined;
  return `the state was made by another version ${code.version} (${code.id}) than this node has (${localId}): two branches have frozen that number, or it was replaced after its switch. Nothing is lost: take the folder of versions that was deployed, freeze your edits on top of it, and deploy that`;
}

/**
 * The ids of the latest versions, newest first, which the replica reports to its node. Each id
 * depends on all frozen versions before it.
 */
export function latestCodeIds(versions: Versions): string[] {
  if (versions.builds !== undefined) return versions.builds.ids().slice(0, codeIdsMax);
  const latest = versions.all.slice(-codeIdsMax).reverse();
  return latest.flatMap(({ definition }) => definition._code?.id ?? []);
}

function idAt(versions: Versions, number: number): string | undefined {
  return findVersion(versions, number)?.definition._code?.id;
}
