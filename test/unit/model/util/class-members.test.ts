import { findPrivateField } from '../../../../src/model/util/class-members.ts';
import t from '../../../support/exact-tap.ts';

const find = (body: string): string | undefined =>
  findPrivateField(new Function(`return new (class A { ${body} })()`)());

t.test('a private field of the instances is found', async (t) => {
  for (const body of [
    '#a = 1; read() { return this.#a }',
    'read(){return this.#a}#a',
    '#a\n read() { return `${this.#a}` }',
    '#a; equals(other) { return other.#a }',
    "quote() { return /['{]/ } // it's {\n #a; read() { return this.#a }",
    'static #b; #c() {} #a; read() { return this.#c() + A.#b + this.#a }',
  ])
    t.equal(find(body), '#a', body);
});

t.test('what holds no data of an instance is not', async (t) => {
  for (const body of [
    'static #a = 0; static next() { return this.#a++ }',
    'static /* counts */ #a = 0; static #b = this.#a; id = A.#a++',
    '#a() {} bind() { return this.#a.bind(this) }',
    'get #a() { return 1 } read() { return this.#a }',
    '#a = () => 1; read() { return this.#a() }',
    '#a; static is(value) { return #a in value }',
    '/* #a was this.#a */ text = "#a; this.#a"',
    'create() { return new (class { #a; read() { return this.#a } })() }',
  ])
    t.equal(find(body), undefined, body);
});
