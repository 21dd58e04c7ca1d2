/** Import this before src/ui, whose router reads the page's address when it loads, and whose client reads the origin's storage. */
Object.assign(globalThis, { location: new URL("https://localhost/") });
Object.defineProperty(globalThis, "localStorage", { value: sessionStorage });
