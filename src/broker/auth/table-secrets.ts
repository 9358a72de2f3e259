/** Turns the secret of a row into a hash that a stored user can have. It never guesses an algorithm, nor shows a secret. */
import { isUserHash, type Scheme } from './foreign-hashes.js';

export type Secret =
  | { readonly kind: 'hash' | 'password'; readonly text: string }
  | { readonly kind: 'fault'; readonly why: string };

const error = (reason: string): Secret => ({ kind: 'fault', why: reason });

/** mosquitto-go-auth has `PBKDF2$sha512$ITERATIONS$SALT$HASH` and `$pbkdf2-sha512$i=ITERATIONS,l=64$SALT$HASH`, in Base64. */
const GO_AUTH = /^(?:PBKDF2\$|\$pbkdf2-(?=\w+\$i=))(\w+)\$(?:i=)?(\d+)(?:,l=\d+)?\$([\w+/]+=*)\$([\w+/]+=*)$/;

/** A fault writes `prefix` before the name of a setting, such as `--` for an option of a command. */
export function secretOfRow(
  row: { readonly secret: string; readonly salt: Buffer },
  { hash, salt: position, iterations }: Scheme,
  prefix: string,
): Secret {
  const text = row.secret.trim();
  if (text === '') return error('the password hash is missing');
  if (isUserHash(text)) return { kind: 'hash', text };
  const salt = position === 'disable' ? Buffer.alloc(0) : row.salt;
  if (hash === 'plain') return passwordOf(row.secret, salt.toString(), position, prefix);
  const converted = text.replace(GO_AUTH, (_, digest, count, ownSalt, key) =>
    ['', `pbkdf2-${digest}`, count, hexOf(ownSalt), hexOf(key)].join('$'),
  );
  if (isUserHash(converted)) return { kind: 'hash', text: converted };
  if (text.startsWith('$') || hash === 'bcrypt')
    return error(
      'the value is no whole hash of argon2id, of mosquitto, or of bcrypt with a cost of up to 15',
    );
  if (hash === undefined)
    return error(
      `the value does not name its algorithm: add ${prefix}hash, such as sha256, or plain for passwords`,
    );
  const isDerived = hash.startsWith('pbkdf2-');
  if (isDerived && iterations === undefined) return error(`PBKDF2 needs ${prefix}iterations`);
  if (!isDerived && salt.length > 0 && position === undefined)
    return error(`the row has a salt: add ${prefix}salt prefix or ${prefix}salt suffix`);
  const parameter = isDerived ? iterations : position === 'suffix' ? 'suffix' : 'prefix';
  // EMQX calls SHA-1 "sha".
  const whole = ['', hash.replace(/sha$/, 'sha1'), parameter, salt.toString('hex'), text.toLowerCase()].join(
    '$',
  );
  return isUserHash(whole)
    ? { kind: 'hash', text: whole }
    : error(`the value is no ${hash} hash in hexadecimal`);
}

function hexOf(base64: string): string {
  return Buffer.from(base64, 'base64').toString('hex');
}

/** EMQX stores a plain password together with its salt. */
function passwordOf(secret: string, salt: string, position: string | undefined, prefix: string): Secret {
  let text = secret;
  if (position === 'prefix' && secret.startsWith(salt)) text = secret.slice(salt.length);
  else if (position === 'suffix' && secret.endsWith(salt))
    text = secret.slice(0, secret.length - salt.length);
  else if (salt !== '') return error(`the row has a salt that ${prefix}salt does not find in the password`);
  if (text !== '' && text === text.trim()) return { kind: 'password', text };
  return error('the password is empty, or has a blank at one end: remove it, or use "shoalmq users set"');
}
