/** Turns the secret of a row into a hash that a stored user can have. It never guesses an algorithm, nor shows a secret. */
import { isUserHash } from '../../records/access.js';
import type { Scheme, UserRow } from './rows.js';

export type Secret =
  | { readonly kind: 'hash' | 'password'; readonly text: string }
  | { readonly kind: 'fault'; readonly why: string };

const error = (reason: string): Secret => ({ kind: 'fault', why: reason });

export function secretOfRow(row: UserRow, { hash, salt: position, iterations }: Scheme): Secret {
  const text = row.secret.trim();
  if (text === '') return error('the password hash is missing');
  if (isUserHash(text)) return { kind: 'hash', text };
  const salt = position === 'disable' ? Buffer.alloc(0) : row.salt;
  if (hash === 'plain') return passwordOf(row.secret, salt.toString(), position);
  if (text.startsWith('$') || hash === 'bcrypt')
    return error(
      'the value is no whole hash of argon2id, of mosquitto, or of bcrypt with a cost of up to 15',
    );
  if (hash === undefined)
    return error('the value does not name its algorithm: add --hash, such as sha256, or plain for passwords');
  const isDerived = hash.startsWith('pbkdf2-');
  if (isDerived && iterations === undefined) return error('PBKDF2 needs --iterations');
  if (!isDerived && salt.length > 0 && position === undefined)
    return error('the row has a salt: add --salt prefix or --salt suffix');
  const parameter = isDerived ? iterations : position === 'suffix' ? 'suffix' : 'prefix';
  // EMQX calls SHA-1 "sha".
  const whole = ['', hash.replace(/sha$/, 'sha1'), parameter, salt.toString('hex'), text.toLowerCase()].join(
    '$',
  );
  return isUserHash(whole)
    ? { kind: 'hash', text: whole }
    : error(`the value is no ${hash} hash in hexadecimal`);
}

/** EMQX stores a plain password together with its salt. */
function passwordOf(secret: string, salt: string, position: string | undefined): Secret {
  let text = secret;
  if (position === 'prefix' && secret.startsWith(salt)) text = secret.slice(salt.length);
  else if (position === 'suffix' && secret.endsWith(salt))
    text = secret.slice(0, secret.length - salt.length);
  else if (salt !== '') return error('the row has a salt that --salt does not find in the password');
  if (text !== '' && text === text.trim()) return { kind: 'password', text };
  return error('the password is empty, or has a blank at one end: remove it, or use "shoalmq users set"');
}
