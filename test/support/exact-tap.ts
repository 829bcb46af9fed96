/**
 * tap, with exact comparisons. Tests import this file in place of the package.
 *
 * tap's own comparisons pass too easily: in a pattern, `[]` matches every array and 't1' matches
 * 't12', and `t.same` takes '1' for 1 and undefined for null. Here:
 *
 * - `t.match`, `t.throws` and `t.rejects` compare as `findMismatches` does.
 * - `t.notMatch` takes a string and a RegExp, so that it cannot pass on a missing value.
 * - `t.same` and `t.notSame` are `t.strictSame` and `t.strictNotSame`.
 *
 * structure.test.ts forbids the other loose assertions.
 */
import './tap-timeout.ts';
import { Assertions } from '@tapjs/asserts';
import { findMismatches } from './pattern.ts';

export { default, Test } from 'tap';

// The assertions of every test and subtest are instances of this class, and its `throws` and
// `rejects` call its `match`. A tap plugin would need `tap build` after every install.
const assertions = Assertions.prototype;

assertions.same = assertions.strictSame;
assertions.notSame = assertions.strictNotSame;

assertions.match = function (value, pattern, ...messageAndExtra) {
  return this.strictSame(findMismatches(value, pattern), [], ...messageAndExtra);
};

assertions.notMatch = function (text, pattern, ...messageAndExtra) {
  if (typeof text !== 'string' || !(pattern instanceof RegExp))
    throw new TypeError('t.notMatch takes a string and a RegExp, such as containing(text)');
  return this.strictSame(text.search(pattern) < 0 ? [] : [text], [], ...messageAndExtra);
};
