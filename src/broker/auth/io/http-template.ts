import type { HttpSettings, Json } from '../chain/settings.js';
import { fill, placeholdersOf, type Values } from '../chain/template.js';
import type { HttpRequest } from './http-client.js';

export const FORM = 'application/x-www-form-urlencoded';

/** The request of an HTTP source. Each value is escaped for the place where it goes. */
export class HttpTemplate {
  /** The scheme, credentials, host and port. The configuration allows no placeholder in them. */
  readonly origin: URL;
  /** The names of the placeholders that the request uses. */
  readonly placeholders: readonly string[];
  private readonly method: string;
  private readonly path: string;
  private readonly headers: Readonly<Record<string, string>>;
  private readonly body: HttpSettings['body'];
  /** A field with just this text is sent as a number. mosquitto-go-auth sends its `acc` so. */
  private readonly numeric: string | undefined;

  constructor({ url, method, headers, body, responseFormat }: HttpSettings) {
    const [, origin, path] = /^(\w+:\/\/[^/?#]*)\/?([^#]*)/.exec(url)!;
    this.origin = new URL(origin!);
    this.method = method;
    this.path = `/${path!.replace(/[^!-~]+/g, encodeURIComponent)}`;
    this.headers = {
      accept: 'application/json',
      ...(method === 'POST' && { 'content-type': 'application/json' }),
      ...Object.fromEntries(Object.entries(headers).map(([name, value]) => [name.toLowerCase(), value])),
    };
    this.body = body;
    this.numeric = responseFormat.startsWith('go-auth') ? `\${access}` : undefined;
    const templates = [this.path, ...Object.values(headers)];
    mapTexts(body, text => String(templates.push(text)));
    this.placeholders = [...new Set(templates.flatMap(placeholdersOf))];
  }

  /** Returns undefined if a value would make the server read another path, which no escape prevents for `..`. */
  render(values: Values): HttpRequest | undefined {
    const { method } = this;
    const path = fill(this.path, name => encodeURIComponent(values(name)));
    if (/^[^?]*\/\.\.?(\/|\?|$)/.test(path)) return undefined;
    const headers = mapTexts(this.headers, text => fill(text, name => headerText(values(name)))) as Record<
      string,
      string
    >;
    const fields = mapTexts(this.body, text =>
      text === this.numeric ? Number(fill(text, values)) : fill(text, values),
    ) as Record<string, Json>;
    if (method === 'POST') {
      const body = headers['content-type']!.startsWith(FORM) ? formOf(fields) : JSON.stringify(fields);
      return { method, path, headers, body };
    }
    const query = formOf(fields);
    const separator = path.includes('?') ? '&' : '?';
    return { method, path: query === '' ? path : path + separator + query, headers, body: undefined };
  }
}

function mapTexts(json: Json, change: (text: string) => Json): Json {
  if (typeof json === 'string') return change(json);
  if (typeof json !== 'object' || json === null) return json;
  if (Array.isArray(json)) return json.map(item => mapTexts(item, change));
  return Object.fromEntries(Object.entries(json).map(([name, item]) => [name, mapTexts(item, change)]));
}

function formOf(fields: Readonly<Record<string, Json>>): string {
  const textOf = (json: Json) => (typeof json === 'string' ? json : JSON.stringify(json));
  return Object.entries(fields)
    .map(([name, json]) => `${encodeURIComponent(name)}=${encodeURIComponent(textOf(json))}`)
    .join('&');
}

/** Percent-encodes `%` and all but visible ASCII, so that no value ends its header and no two values look alike. */
function headerText(value: string): string {
  return value.replace(/[^!-$&-~]+/g, encodeURIComponent);
}
