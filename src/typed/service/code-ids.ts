// Two branches can freeze different code under the same number. So a state remembers the id of the
// frozen version that has made it, and no replica goes on from there with other code.

import { FreeKommanderError } from '../../base/errors.ts';
import { codeIdsMax } from '../../ports/service-steps.ts';
import type { Header } from './header.ts';
import { beginAnew, type Versions } from './versions.ts';

/**
 * Called after every entry, so that a replica that has stopped within a switch ends as the others.
 */
export function noteCode(versions: Versions, header: Header): void {
  const { version } = header;
  if (header.code?.version === version) return;
  const id = idAt(versions, version);
  if (id !== undefined) header.code = { version, id };
}

/**
 * Called when a state is read. A definition that is written by hand has no id, and is trusted.
 *
 * @throws APPLY_FAILED
 */
export function checkCode(versions: Versions, { code }: Header): void {
  const own = code && idAt(versions, code.version);
  if (code === undefined || own === undefined || own === code.id) return;
  throw new FreeKommanderError(
    `the state was made by another version ${code.version} (${code.id}) than this node has (${own}): two branches have frozen that number, or it was replaced after its switch. Nothing is lost: take the folder of versions that was deployed, freeze your edits on top of it, and deploy that. ${beginAnew}`,
    { code: 'APPLY_FAILED', details: { version: code.version } },
  );
}

/** For the agenda. An id depends on all frozen versions before it. */
export function latestCodeIds({ all }: Versions): string[] {
  const latest = all.slice(-codeIdsMax).reverse();
  return latest.flatMap(({ definition }) => definition._code?.id ?? []);
}

function idAt({ all, oldest }: Versions, number: number): string | undefined {
  return all[number - oldest.number]?.definition._code?.id;
}
