import { jsonObjectOf } from '../../../common/base/json.js';
import { UnavailableError } from '../../../common/plugin/plugin.js';
import type { Claims } from '../chain/claims.js';
import type { Verdict } from '../chain/rights-chain.js';
import type { ResponseFormat } from '../chain/settings.js';
import type { HttpResponse } from './http-client.js';
import { FORM } from './http-template.js';
import { ServerError } from './server-failures.js';

/**
 * Reads the responses of servers that were written for EMQX, mosquitto-go-auth or RabbitMQ. The format is a setting and
 * is never guessed, because an empty 200 admits a client in one format and is a failure in the others. No text of a
 * response reaches the log, because a server may echo the password.
 */

export interface Response {
  readonly verdict: Verdict;
  readonly reason: string;
  /** The statements about the client, which only EMQX's format has. */
  readonly fields: Claims;
}

const EMQX_VERDICTS: ReadonlyMap<unknown, Verdict> = new Map([
  ['allow', 'allow'],
  ['deny', 'deny'],
  ['ignore', 'pass'],
]);

const READERS: Readonly<Record<ResponseFormat, (response: HttpResponse) => Response>> = {
  emqx: emqxResponse,
  'go-auth-status': response => goAuthResponse(response, () => true),
  'go-auth-text': response => goAuthResponse(response, text => text.trim() === 'ok'),
  'go-auth-json': response => goAuthResponse(response, hasOkField),
  rabbitmq: rabbitResponse,
};

/**
 * A failure of the server is no response. EMQX ignores it, but a later source could then allow what this one
 * denies.
 *
 * @throws UnavailableError.
 */
export function responseOf(response: HttpResponse, format: ResponseFormat): Response {
  return READERS[format](response);
}

function emqxResponse({ status, contentType, text }: HttpResponse): Response {
  if (status === 204) return { verdict: 'allow', reason: statusText(status), fields: {} };
  if (status !== 200) return rejection(status);
  const fields = contentType.startsWith(FORM)
    ? Object.fromEntries(new URLSearchParams(text))
    : (jsonObjectOf(text) ?? {});
  const verdict = EMQX_VERDICTS.get(fields.result);
  if (verdict === undefined) throw otherFormat('has no result allow, deny or ignore');
  return { verdict, reason: `the server answers ${fields.result}`, fields };
}

/** mosquitto-go-auth asks its next backend unless the response is yes, so this format has no `deny`. */
function goAuthResponse({ status, text }: HttpResponse, isOk: (text: string) => boolean): Response {
  if (status < 200 || status >= 300) return rejection(status);
  return isOk(text)
    ? { verdict: 'allow', reason: 'the server answers ok', fields: {} }
    : { verdict: 'pass', reason: 'the server does not answer ok', fields: {} };
}

/** Go matches the names of fields in any letter case, and many servers write `Ok`. */
function hasOkField(text: string): boolean {
  const fields = Object.entries(jsonObjectOf(text) ?? {}).filter(([name]) => name.toLowerCase() === 'ok');
  if (fields.length === 0) throw otherFormat('has no field ok');
  return fields.every(([, value]) => value === true);
}

/** Tags such as `administrator` may follow `allow`. They concern RabbitMQ's management, and grant nothing here. */
function rabbitResponse({ status, text }: HttpResponse): Response {
  if (status !== 200 && status !== 201) throw statusError(status);
  const verdict = /^\s*(\S*)/.exec(text)![1]!.toLowerCase();
  if (verdict !== 'allow' && verdict !== 'deny') throw otherFormat('begins with neither allow nor deny');
  return { verdict, reason: `the server answers ${verdict}`, fields: {} };
}

/**
 * A status that blames the request leaves the client to the next source. Any other is a failure of the
 * server.
 */
function rejection(status: number): Response {
  if (status < 400 || status >= 500 || status === 408 || status === 429) throw statusError(status);
  return { verdict: 'pass', reason: statusText(status), fields: {} };
}

/** A server that stumbles over one client's values answers 400 or 500. */
function statusError(status: number): ServerError {
  return new ServerError(status === 400 || status === 500 ? 'unclear' : 'outage', statusText(status));
}

function statusText(status: number): string {
  return `the server answers with status ${status}`;
}

function otherFormat(error: string): UnavailableError {
  return new UnavailableError(`the answer ${error}; check the source's responseFormat`);
}
