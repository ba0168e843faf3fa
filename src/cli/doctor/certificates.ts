// Checks the certificate files of a node beyond what its start does: when the certificate, its
// intermediates and its CA expire, and whether that CA has signed it at all.

import type { X509Certificate } from 'node:crypto';
import { isKommanderError } from '../../base/errors.ts';
import { certificateWarningMs } from '../../base/thresholds.ts';
import { certificatesIn, signerPath } from '../../net/index.ts';
import type { ServeOptions } from '../../server/options/serve.ts';
import { type Check, ok, unchecked, warning } from './check.ts';
import { judgeExpiry } from './verdicts.ts';

type Files = Pick<ServeOptions, 'tlsCertificate' | 'tlsCa' | 'tlsPins' | 'httpSecurity'>;

export async function checkCertificates(files: Files, wallMs: number): Promise<Check[]> {
  const { tlsCertificate: file, tlsCa, tlsPins, httpSecurity } = files;
  if (file === undefined) return [ok('certificate', 'none is used')];
  const expiry = (what: string, dates: X509Certificate): Check =>
    judgeExpiry(what, {
      endsAtMs: dates.validToDate.getTime(),
      wallMs,
      warningMs: certificateWarningMs(dates),
    });
  try {
    const chain = await certificatesIn('certificateFile', file);
    if (tlsPins !== undefined && httpSecurity === undefined)
      return [ok('certificate', 'keys are pinned, so dates do not count')];
    const checks = chain.map((each, at) =>
      expiry(at === 0 ? file : `intermediate ${at} in ${file}`, each),
    );
    if (tlsCa === undefined) return checks;
    const path = signerPath(chain, await certificatesIn('caFile', tlsCa), wallMs);
    const authority = path.isTrusted ? path.certificates.at(-1) : undefined;
    if (authority !== undefined) return [...checks, expiry(`its CA in ${tlsCa}`, authority)];
    const found = `no CA in ${tlsCa} has signed it: nodes with that file refuse this one`;
    const step = 'Append the intermediate certificates to it, or give the right --tls-ca.';
    return [...checks, warning('certificate', found, step)];
  } catch (error) {
    if (!isKommanderError(error, 'INVALID_OPTION')) throw error;
    return [unchecked('certificate', 'its files cannot be read')];
  }
}
