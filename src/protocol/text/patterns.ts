/**
 * What each pattern in the API's schemas allows, in words, so that no error shows the user a regular
 * expression. A test finds the patterns that are missing here.
 */
import { SCOPE_PATTERN } from '../../model/access/scope.ts';
import { APPLICATION_PATTERN, SERVICE_REFERENCE_PATTERN } from '../../model/application.ts';
import { REGION_PATTERN } from '../../model/backups/store.ts';
import {
  DEVICE_ID_PATTERN,
  DEVICE_KIND_PATTERN,
  ID_PATTERN,
  SECRET_NAME_PATTERN,
  VOLUME_NAME_PATTERN,
} from '../../model/ids.ts';
import { VARIABLE_PATTERN } from '../../model/options/run.ts';
import { ULIMIT_PATTERN } from '../../model/options/ulimits.ts';
import { APPLICATION_SECRET_PATTERN } from '../../model/secret.ts';
import { PORT_NAME_PATTERN, SERVICE_ID_PATTERN } from '../../model/service.ts';
import { IMAGE_PIN_PATTERN } from '../../model/services/local-images.ts';
import {
  HOST_GRANT_PATTERN,
  PATH_PREFIX_PATTERN,
  ROUTE_HOST_PATTERN,
} from '../../model/services/route.ts';
import { FINGERPRINT_PATTERN } from '../../model/tasks/error-groups.ts';
import { VOLUME_ID_PATTERN } from '../../model/volume.ts';
import { PARAMETER_PATTERN } from '../../model/workflow-parameters.ts';

const describeName = (maxChars: number, symbols: string, first = 'a letter or digit'): string =>
  `a name of up to ${maxChars} characters (A-Z a-z 0-9 ${symbols}) that begins with ${first}`;

const describeLowercaseName = (maxChars: number, symbols: string, first = 'a letter'): string =>
  `a lowercase name of up to ${maxChars} characters (a-z 0-9 ${symbols}) that begins with ${first}`;

const WORD_CHARACTER = 'a letter, a digit or _';

const NAMES = {
  [ID_PATTERN]: describeName(128, '. _ : -'),
  [SCOPE_PATTERN]: 'the name of a queue, or the beginning of a name and *, such as billing.*',
  [VOLUME_NAME_PATTERN]: describeName(63, '. _ -'),
  [SERVICE_ID_PATTERN]: describeName(63, '_ -'),
  [SERVICE_REFERENCE_PATTERN]: 'the name of a service, such as db or shop.db',
  [APPLICATION_PATTERN]: describeLowercaseName(32, '_ -', 'a letter or digit'),
  [SECRET_NAME_PATTERN]: describeName(128, '. _ -', WORD_CHARACTER),
  [APPLICATION_SECRET_PATTERN]: `${describeName(90, '. _ -', WORD_CHARACTER)}, and does not end with .url`,
  [PARAMETER_PATTERN]: describeName(64, '_', 'a letter'),
  [PORT_NAME_PATTERN]: describeLowercaseName(32, '-'),
  [DEVICE_KIND_PATTERN]: describeLowercaseName(63, '-'),
  [DEVICE_ID_PATTERN]: 'an id of 1 to 128 characters (A-Z a-z 0-9 . _ : / @ -), such as 0',
  [VARIABLE_PATTERN]: 'a name of 1 to 256 characters, without = or control characters',
  '^[A-Za-z0-9][A-Za-z0-9._/-]{0,127}$': describeName(128, '. _ / -'),
  '^[A-Za-z0-9][A-Za-z0-9._-]{0,125}$': describeName(126, '. _ -'),
  '^[A-Za-z0-9][A-Za-z0-9._:-]{0,95}$': describeName(96, '. _ : -'),
};

const PROGRAMS_AND_CONTAINERS = {
  [ULIMIT_PATTERN]: `one of ${ULIMIT_PATTERN.match(/\w+/g)?.join(', ')}`,
  [IMAGE_PIN_PATTERN]: 'sha256: and 64 lowercase hexadecimal digits',
  '^SIG(HUP|INT|QUIT|ABRT|KILL|USR1|USR2|ALRM|TERM|CONT|PWR|WINCH|IO|RTMIN(\\+[0-9]{1,2})?|RTMAX(-[0-9]{1,2})?)$':
    'a signal that can stop a program, such as SIGTERM, SIGINT, SIGQUIT, SIGHUP or SIGUSR1',
  '^/': 'an absolute path, such as /data',
  '^/[^\\x00]+$': 'an absolute path other than /, such as /data',
  '^[A-Za-z0-9_][A-Za-z0-9_.-]{0,63}(:[A-Za-z0-9_][A-Za-z0-9_.-]{0,63})?$':
    'USER or USER:GROUP, such as www-data or 1000:1000',
  '^[A-Za-z0-9][A-Za-z0-9_.-]{0,127}$': describeName(128, '. _ -'),
  '^[A-Za-z0-9][A-Za-z0-9_.-]{0,62}$': describeName(63, '. _ -'),
  '^[a-z]+\\.[\\w./-]{1,128}$': 'the name of a kernel parameter, such as net.core.somaxconn',
  '^\\w[\\w.-]{0,63}$': 'the name or number of a group, such as video or 44',
  '^\\w[\\w./@:\\[\\]-]{0,254}$': describeName(255, '. _ / @ : [ ] -', WORD_CHARACTER),
};

const ADDRESSES = {
  [ROUTE_HOST_PATTERN]: 'a lowercase host name without a scheme or port, such as shop.example.com',
  [HOST_GRANT_PATTERN]: 'a lowercase host name, such as shop.example.com or *.example.com',
  [PATH_PREFIX_PATTERN]: 'a path (A-Z a-z 0-9 . _ ~ / -) that begins with /, such as /api',
  [REGION_PATTERN]: 'a region, such as us-east-1',
  '^/[\\x21-\\x7e]{0,1023}$':
    'a path of up to 1024 ASCII characters without spaces that begins with /, such as /health',
  "^[A-Za-z0-9!#$%&'*+.^_`|~-]{1,128}$": 'the name of an HTTP header, such as X-Api-Key',
  '^[a-z0-9.:\\[\\]-]{1,255}$':
    'the lowercase host of a registry without a scheme or path, such as registry.example.com:5000',
  '^[^\\s/@]+$': 'a host name or an IP address, such as 10.0.0.5',
  '^[A-Za-z0-9._:-]{1,253}$': 'a host name or an IP address, such as 10.0.0.5',
  '^[A-Za-z0-9.:_-]+$': 'a host name or an IP address, such as 10.0.0.5',
  '^[^\\s/@]+:\\d{1,5}$': 'HOST:PORT, such as 10.0.0.5:9100',
  '^https?://[^/?#@ ]+$': 'an address without a path, such as https://10.0.0.5:7700',
};

const TEXTS = {
  '^[^\\x00]*$': 'a text without NUL characters',
  '^[^\\x00-\\x1f\\x7f-\\x9f]*$': 'a text without control characters',
  '^[\\x20-\\x7e]*$': 'one line of printable ASCII characters',
  '^[!-~]{1,1024}$': '1 to 1024 printable ASCII characters without spaces',
  '^[\\s\\S]{1,128}$': '1 to 128 characters',
  '^.{1,128}$': 'one line of 1 to 128 characters',
};

const GENERATED_VALUES = {
  [FINGERPRINT_PATTERN]: 'the fingerprint of an error group, which has 12 hexadecimal digits',
  [VOLUME_ID_PATTERN]: "the id of a volume's copy, which has up to 64 characters (a-z 0-9 -)",
  '^[a-z0-9.]+-\\d{1,15}-\\d{1,15}$': "a cursor from an earlier response of the task's stream",
  '^[0-9,]+$': 'numbers with commas between them',
  '^[A-Za-z0-9+/]{43}=$': 'a SHA-256 hash in base64',
  '^[A-Za-z0-9+/]+=*$': 'a key in base64',
  '^-----BEGIN ': 'a key in PEM format, which begins with -----BEGIN',
  '^age1[a-z0-9]{58}$': 'a public key of age, which begins with age1',
  '^[a-z0-9]{40}$': '40 lowercase letters and digits',
  '^[0-9a-f]{32}$': '32 lowercase hexadecimal digits',
  '^[0-9a-f]{64}$': '64 lowercase hexadecimal digits',
  '^[0-9A-F]{32}$': '32 uppercase hexadecimal digits',
};

const DESCRIPTIONS: ReadonlyMap<string, string> = new Map(
  Object.entries({
    ...NAMES,
    ...PROGRAMS_AND_CONTAINERS,
    ...ADDRESSES,
    ...TEXTS,
    ...GENERATED_VALUES,
  }),
);

/** Words that can follow "expected", such as `an absolute path, such as /data`. */
export const describePattern = (pattern: string): string =>
  DESCRIPTIONS.get(pattern) ?? `a text that matches ${pattern}`;
