# A run tries another version of a package, and the environment of your shell stays as it is.
#   tidegate submit examples/private-packages.yml --stream --environment active
command: pip install six==1.16.0 && python -c 'import six; print(six.__version__)'
tidegate:
  private_packages: true
