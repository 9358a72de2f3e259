/** The rules for a secret in the configuration file, in a setup and in the environment. */

/** The keys and indexes that lead to a value of a file. */
export type Path = readonly (string | number)[];

const SECRET_KEY = /^(password|passphrase|secret|token|key|previousKey|url|jwksUrl)$/;

/** The references of shells, Compose, Kubernetes, workflows, templates and Windows. */
const REFERENCE =
  /\$\{.*\}|\$\(\w+\)|\{\{.*\}\}|(?<=^|[\s:=/])(\$(env:\w+|[A-Z_][A-Z\d_]+)|%[A-Z_][A-Z\d_]{2,}%)(?=$|[\s@&/])/;
/** The placeholders that the broker fills in a request to an HTTP server. It refuses unknown ones when it opens the source. */
const PLACEHOLDERS = /\$\{(client_attrs\.[^}]+|[a-z_]+)\}/g;

/** Says whether a value lies inside `headers`, `body` or `claims`, where users choose the keys. */
export function freePartOf(path: Path): 'headers' | 'body' | 'claims' | undefined {
  if (path[0] === 'bridges') return path[2] === 'headers' ? 'headers' : undefined;
  const item = path.findIndex(step => typeof step === 'number');
  const key = item < 0 ? undefined : path[item + 1];
  return key === 'headers' || key === 'body' || key === 'claims' ? key : undefined;
}

export function isSecretAt(path: Path): boolean {
  const part = freePartOf(path);
  if (part !== undefined) return part !== 'claims';
  return SECRET_KEY.test(path.findLast(step => typeof step === 'string') ?? '');
}

/** Says whether a secret looks like a reference to a variable. Whoever reads the file would know such a secret. */
export function isUnresolved(text: string, path: Path): boolean {
  if (!isSecretAt(path)) return false;
  const isRequest =
    path.includes('auth') &&
    path[0] !== 'bridges' &&
    (freePartOf(path) !== undefined || (path.at(-1) === 'url' && text.startsWith('http')));
  return REFERENCE.test(isRequest ? text.replace(PLACEHOLDERS, 'x') : text);
}

/** Removes the line end that `echo`, an editor or a block of YAML leaves. PEM text keeps it. */
export function withoutLineEnd(text: string): string {
  return text.includes('-----BEGIN ') ? text : text.replace(/(?<![\r\n])[\r\n]+$/, '');
}
