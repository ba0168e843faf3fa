// Advice for errors that registries return, found by the text of the error. Failed connections have
// the same advice for all registries. The caller retries in any case.

import { connectionReasonOf, errorCodeOf } from '../../base/thrown.ts';

/** A pattern for the text of an error, and the advice for it. */
export type Advice = readonly [pattern: RegExp, advice: string];

/** The number of characters of an answer that are shown. */
const shownLengthMax = 256;

/** Advice for connection errors, by code and message. */
const connectionAdvice: readonly Advice[] = [
  [
    /wrong.version.number|packet.length.too.long/i,
    'it does not speak TLS at this port: take the "s" off the scheme of the URL, or name its TLS port',
  ],
  [
    /certificate.required|handshake.failure|alert.bad.certificate/i,
    'it wants a client certificate, which is not supported: let it ask for a password instead',
  ],
  [
    /self.signed|unable.to.(?:verify|get)/i,
    'NODE_EXTRA_CA_CERTS names a file with the CA that signed its certificate',
  ],
];

/** A port with TLS ends a plain connection in these ways, but so does a server that is killed. */
const schemeAdvice: Advice = [
  /socket hang up|ECONNRESET|Expected HTTP|HPE_INVALID|Socket closed unexpectedly/,
  'where it speaks TLS, the scheme of the URL ends in "s"',
];

/**
 * Why a connection failed, with advice if there is any.
 *
 * @param hasAnswered whether the address has ever answered, which shows that its scheme is right
 */
export function connectionProblem(error: unknown, hasAnswered: boolean): string {
  const reason = connectionReasonOf(error);
  const code = errorCodeOf(error) ?? '';
  const advice = hasAnswered ? connectionAdvice : [...connectionAdvice, schemeAdvice];
  return withAdvice(reason, adviceFor(advice, `${code} ${reason}`));
}

/** The advice of the first matching pattern. */
export function adviceFor(table: readonly Advice[], text: string): string | undefined {
  return table.find(([pattern]) => pattern.test(text))?.[1];
}

export function withAdvice(reason: string, advice: string | undefined): string {
  return advice === undefined ? reason : `${reason}: ${advice}`;
}

/** The beginning of an answer, in one line and without secrets. */
export function shownAnswer(text: string, secrets: readonly string[]): string {
  const beginning = withoutSecrets(text.slice(0, 16 * shownLengthMax), secrets);
  return beginning.replace(/\s+/g, ' ').trim().slice(0, shownLengthMax);
}

/** Some servers and proxies repeat the request, including passwords. */
export function withoutSecrets(text: string, secrets: readonly string[]): string {
  let shown = text;
  for (const secret of secrets) {
    for (const form of [secret, JSON.stringify(secret).slice(1, -1), encodeURIComponent(secret)]) {
      if (form !== '') shown = shown.replaceAll(form, '…');
    }
  }
  return shown;
}
