import { HIDDEN, HIDDEN_NUMBER } from '../../../broker/config/redaction.js';
import { freePartOf } from '../../../broker/config/secret-texts.js';
import { escaped, newVariable } from '../../../broker/config/variables.js';
import { NUMBER_TAG, yaml } from '../../../broker/config/yaml-syntax.js';
import { isObject } from '../../../common/base/json.js';
import { withUnit } from '../../../common/base/units.js';
import { kindsOf } from './kinds.js';
import { type Context, compareTexts, type Entry, type Fields, type Path, readStored } from './setup.js';

export interface Export {
  readonly text: string;
  /** The environment variables to which the text refers. */
  readonly variables: readonly string[];
  /** Says which stored settings could not be exported. */
  readonly omissions: readonly string[];
}

export async function exportSetup(context: Context, hasUsers: boolean): Promise<Export> {
  const kinds = kindsOf(hasUsers);
  const stored = await Promise.all(kinds.map(kind => readStored(context, kind)));
  const sections: Record<string, unknown> =
    context.tenant === undefined ? {} : { onlyTenant: context.tenant };
  const omissions: string[] = [];
  for (const [at, kind] of kinds.entries()) {
    const own = stored[at]!.filter(
      ({ tenant, isInFile }) => !isInFile && tenant === (context.tenant ?? tenant),
    ).sort((one, other) => compareTexts(one.tenant, other.tenant) || compareTexts(one.title, other.title));
    for (const { title, problem } of own) if (problem) omissions.push(`the ${title} is left out: ${problem}`);
    Object.assign(sections, kind.write(own.filter(({ value }) => value) as Entry[], sections, stored[at]!));
  }
  // An empty list of users still says that the file has all users.
  const filled = Object.entries(sections).filter(([key, section]) => key === 'users' || sizeOf(section) > 0);
  const variables = new Set<string>();
  const document = withReferences(Object.fromEntries(filled), [], variables);
  return {
    text: yaml().stringify(document, { lineWidth: 0, aliasDuplicateObjects: false }),
    variables: [...variables],
    omissions,
  };
}

function sizeOf(section: unknown): number {
  return section instanceof Map ? section.size : Object.keys(section as Fields).length;
}

/** Without quotes, `<<` would be a merge key. */
function keyOf(name: string): unknown {
  return name === '<<' ? Object.assign(new (yaml().Scalar)(name), { type: 'QUOTE_SINGLE' }) : escaped(name);
}

/** Replaces each hidden value by a reference. A comment shows the part of a URL that is no secret. */
function withReferences(value: unknown, path: Path, variables: Set<string>): unknown {
  if (Array.isArray(value)) return value.map((item, at) => withReferences(item, [...path, at], variables));
  if (isObject(value)) {
    const entries: [string, unknown][] = value instanceof Map ? [...value] : Object.entries(value);
    return new Map(
      entries.map(([key, inner]) => [keyOf(key), withReferences(inner, [...path, key], variables)]),
    );
  }
  if (typeof value !== 'string') return freePartOf(path) ? value : withUnit(path.at(-1), value);
  if (!value.includes(HIDDEN) || (path[0] !== 'auth' && path[0] !== 'bridges')) return escaped(value);
  const reference = new (yaml().Scalar)(`\${${newVariable(path, variables)}}`);
  if (value === HIDDEN_NUMBER) reference.tag = NUMBER_TAG;
  else if (value !== HIDDEN) reference.comment = ` ${value}`;
  return reference;
}
