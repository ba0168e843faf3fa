// Options may be inherited, or be the getters and methods of a class. A spread or a copy for a
// thread drops those without a word, so whatever copies options first passes them through here.

/**
 * Returns `options` if it has all its options as own, enumerable properties, and else a plain copy
 * that does. Methods of a class stay bound to their object.
 *
 * @param names the known options, so that the other members of a class are left out. Default, for
 *   an object whose names the user chooses: all that are enumerable or getters.
 */
export function ownOptions<Options>(options: Options, names?: Iterable<string>): Options {
  if (typeof options !== 'object' || options === null || Array.isArray(options)) return options;
  const properties = propertiesOf(options);
  const own = new Set(Object.keys(options));
  const missing: [string, unknown][] = [];
  const isMethod = (name: string): boolean => {
    const property = properties.get(name);
    return property?.enumerable === false && 'value' in property;
  };
  for (const name of new Set(names ?? [...properties.keys()].filter((each) => !isMethod(each)))) {
    const value: unknown = own.has(name) ? undefined : Reflect.get(options, name);
    if (value === undefined) continue;
    missing.push([
      name,
      typeof value === 'function' && isMethod(name) ? value.bind(options) : value,
    ]);
  }
  return missing.length === 0 ? options : { ...options, ...Object.fromEntries(missing) };
}

/** The nearest property of each name, along the chain of prototypes. */
function propertiesOf(object: object): Map<string, PropertyDescriptor> {
  const properties = new Map<string, PropertyDescriptor>();
  for (let at: object | null = object; at !== null; at = Reflect.getPrototypeOf(at))
    for (const [name, property] of Object.entries(Object.getOwnPropertyDescriptors(at)))
      if (name !== '__proto__' && !properties.has(name)) properties.set(name, property);
  return properties;
}
