/** A setup refers to an environment variable as `${NAME}`, in capitals. The placeholders of rules and sources are in lower case. */
import { withoutLineEnd } from './secret-texts.js';

/** A further `$` before a reference makes it literal. */
const REFERENCE = /\$(\$*)\{([A-Z_][A-Z\d_]*)\}/g;

/** Replaces the references in a text. An empty variable counts as missing, because that is how CI systems pass an unknown secret. */
export function withVariables(
  text: string,
  env: NodeJS.ProcessEnv,
  onMissing?: (name: string) => void,
): string {
  return text.replace(REFERENCE, (whole, dollars: string, name: string) => {
    if (dollars !== '') return whole.slice(1);
    const value = withoutLineEnd(env[name] ?? '');
    if (value === '') onMissing?.(name);
    return value;
  });
}

/** Returns a text without the references that `withVariables` replaces, and without those that it leaves on purpose. */
export function withoutReferences(text: string): string {
  return text.replace(REFERENCE, 'x');
}

/** Returns the text that `withVariables` reads as this one. */
export function escaped(text: string): string {
  return text.replace(REFERENCE, whole => `$${whole}`);
}

/** Names the variable for the secret at a path, as in `BRIDGES_CLOUD_PASSWORD`, and adds the name to `taken`. */
export function newVariable(path: readonly (string | number)[], taken: Set<string>): string {
  const steps = path.map(step =>
    typeof step === 'number' ? step + 1 : step.replace(/(?<=[a-z])[A-Z]/g, '_$&'),
  );
  const base = steps.join('_').toUpperCase().replace(/\W/g, '_');
  let name = base;
  for (let number = 2; taken.has(name); number++) name = `${base}_${number}`;
  taken.add(name);
  return name;
}
