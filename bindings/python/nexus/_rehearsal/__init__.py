"""``nexus job rehearse``: runs a short training as several jobs, and compares their effects.

``observer`` runs in each process of these jobs, and prints ``records`` into the log. The other modules run on the
user's machine, and need only the standard library: ``trials`` runs the jobs, and ``checks`` compares their records.
"""
